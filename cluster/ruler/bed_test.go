package ruler

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/arrivals"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

var testParser = parser.NewParser(parser.Options{})

// A store holds the samples and the notifications of one tenant.
type store struct {
	t      *testing.T
	db     *promtsdb.DB
	engine *promql.Engine
	query  rules.QueryFunc

	mu      sync.Mutex
	written map[[2]uint64]string // values by series hash and time
	sent    []notification
}

type notification struct {
	rules.Alert
	at   time.Time
	expr string
}

func newStore(t *testing.T) *store {
	options := promtsdb.DefaultOptions()
	options.OutOfOrderTimeWindow = (100 * time.Hour).Milliseconds()
	options.WALSegmentSize, options.StripeSize, options.BlockReloadInterval = -1, 64, time.Hour
	db, err := promtsdb.Open(t.TempDir(), nil, nil, options, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Hour, Parser: testParser})
	return &store{t: t, db: db, engine: engine, query: rules.EngineQueryFunc(engine, db), written: map[[2]uint64]string{}}
}

// add stores samples. A second value for a timestamp fails the test, because it could tie the replicas' vote.
func (s *store) add(samples ...promql.Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	app := s.db.AppenderV2(context.Background())
	for _, one := range samples {
		key := [2]uint64{one.Metric.Hash(), uint64(one.T)}
		if first, found := s.written[key]; found {
			assert.Equal(s.t, first, valueText(one), "second value for %s", one)
			continue
		}
		s.written[key] = valueText(one)
		if one.H != nil {
			one.H = one.H.Copy()
		}
		_, err := app.Append(0, one.Metric, 0, one.T, one.F, nil, one.H, storage.AOptions{})
		assert.NoError(s.t, err)
	}
	assert.NoError(s.t, app.Commit())
}

// fill stores a value every ten seconds. The times count from the start of the test, and exclude the end.
func (s *store) fill(series string, from, to time.Duration, v float64) {
	ls, err := testParser.ParseMetric(series)
	require.NoError(s.t, err)
	for at := from; at < to; at += 10 * time.Second {
		s.add(promql.Sample{Metric: ls, T: testkit.Epoch.Add(at).UnixMilli(), F: v})
	}
}

func valueText(s promql.Sample) string {
	switch {
	case value.IsStaleNaN(s.F), s.H != nil && value.IsStaleNaN(s.H.Sum):
		return "stale"
	case s.H != nil:
		return s.H.String()
	}
	return fmt.Sprint(s.F)
}

func (s *store) visit(mint, maxt int64, visit func(storage.Series) error, ms ...*labels.Matcher) error {
	q, err := s.db.Querier(mint, maxt)
	if err != nil {
		return err
	}
	defer q.Close()
	set := q.Select(context.Background(), true, nil, ms...)
	for set.Next() {
		if err := visit(set.At()); err != nil {
			return err
		}
	}
	return set.Err()
}

// samples returns the selected samples, sorted by series and time.
func (s *store) samples(selector string) (all promql.Vector) {
	ms, err := testParser.ParseMetricSelector(selector)
	require.NoError(s.t, err)
	require.NoError(s.t, s.visit(0, math.MaxInt64, func(series storage.Series) error {
		return eachSample(series, func(one promql.Sample) {
			one.Metric = series.Labels()
			all = append(all, one)
		})
	}, ms...))
	return all
}

// values returns the selected values without consecutive repetitions.
func (s *store) values(selector string) (all []string) {
	for _, one := range s.samples(selector) {
		all = append(all, valueText(one))
	}
	return slices.Compact(all)
}

// requireWhole requires a sample for each interval since the start of the test.
func (s *store) requireWhole(selector string, interval time.Duration) {
	s.t.Helper()
	require.Len(s.t, s.samples(selector), int(time.Since(testkit.Epoch)/interval))
	require.NotContains(s.t, s.values(selector), "stale")
}

func (s *store) notify(_ context.Context, expr string, alerts ...*rules.Alert) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range alerts {
		s.sent = append(s.sent, notification{*a, time.Now(), expr})
	}
}

func (s *store) notifications(name string) []notification {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.sent), func(n notification) bool { return n.Labels.Get(labels.AlertName) != name })
}

// requireFiring requires that an alert has fired without interruption since its first notification.
func (s *store) requireFiring(name string) {
	s.t.Helper()
	sent := s.notifications(name)
	require.NotEmpty(s.t, sent)
	previous := sent[0]
	for _, n := range sent {
		require.Zero(s.t, n.ResolvedAt, "resolved")
		require.Equal(s.t, previous.ActiveAt, n.ActiveAt, "restarted")
		require.Less(s.t, n.at, previous.ValidUntil, "expired")
		previous = n
	}
	require.Less(s.t, time.Now(), previous.ValidUntil, "expired")
}

// A call is a Ruler's request to the cluster.
type call struct {
	ctx     context.Context
	kind    string // barrier, query, select, check or write
	tenant  string
	query   string
	samples promql.Vector
	refused map[int]error // the hook of a write may add to it
}

// A bed is a cluster with the tenants a and b, in which n1 and n2 take turns as the only evaluator. It embeds the
// store of tenant a.
type bed struct {
	*store
	stores      map[string]*store
	control     *statetest.Cluster
	memoryBytes int64
	arrivals    *arrivals.Tracker
	ruler       *Ruler
	kill        context.CancelFunc
	starts      int

	hookMu sync.Mutex
	hook   func(call) error
}

func withBed(t *testing.T, test func(*testing.T, *bed)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		b := &bed{store: newStore(t), control: statetest.New(t, time.Now, nil)}
		b.stores = map[string]*store{"a": b.store, "b": newStore(t)}
		b.control.Join("n2")
		b.control.Apply(&clusterpb.PutTenant{Id: "a"}, &clusterpb.PutTenant{Id: "b"})
		b.trackArrivals()
		b.startNext()
		test(t, b)
	})
}

func (b *bed) trackArrivals() {
	b.arrivals = arrivals.New(arrivals.Config{
		State: b.control.State, Now: time.Now, File: filepath.Join(b.t.TempDir(), "arrivals.json"), Log: slog.New(slog.DiscardHandler),
	})
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(b.t, b.arrivals.Run(b.t.Context())) })
	b.t.Cleanup(running.Wait)
}

// newSlots admits 16 rules at a time.
func newSlots() func(context.Context, string) (func(), error) {
	slots := make(chan struct{}, 16)
	return func(ctx context.Context, _ string) (func(), error) {
		select {
		case slots <- struct{}{}:
			return func() { <-slots }, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// startNext moves all groups to a new Ruler. The previous Ruler is not woken.
func (b *bed) startNext() {
	node := fmt.Sprint("n", 1+b.starts%2)
	b.starts++
	b.control.Apply(&clusterpb.SetEvaluators{Nodes: []string{node}})
	ctx, kill := context.WithCancel(b.t.Context())
	r := New(Config{
		Node: node, State: b.control.State, Now: time.Now, Reader: b, Write: b.write, MemoryBytes: b.memoryBytes, OutboxBytes: b.memoryBytes / 4,
		Ready:   func() error { return nil },
		Barrier: func(ctx context.Context) (uint64, error) { return 0, b.enter(call{ctx: ctx, kind: "barrier"}) },
		Admit:   newSlots(), AdmitSlow: newSlots(), Arrivals: b.arrivals,
		Notify: func(tenant, expr string, alerts []*rules.Alert) {
			if ctx.Err() == nil {
				b.stores[tenant].notify(ctx, expr, alerts...)
			}
		},
	})
	b.ruler, b.kill = r, kill
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(b.t, r.Run(ctx)) })
	b.t.Cleanup(running.Wait)
	synctest.Wait()
}

func (b *bed) failOver() {
	b.kill()
	synctest.Wait()
	b.startNext()
}

func (b *bed) apply(change proto.Message) {
	b.control.Apply(change)
	b.ruler.Wake()
	synctest.Wait()
}

func (b *bed) putFile(tenant, text string) {
	file := &clusterpb.RuleFile{Namespace: "file", Text: text, Rules: 1, ExpandedBytes: uint32(len(text))}
	b.apply(&clusterpb.PutRules{Tenant: tenant, Files: []*clusterpb.RuleFile{file}})
}

// putRules gives a tenant one group, which is evaluated every minute.
func (b *bed) putRules(tenant, list string) {
	b.putFile(tenant, "groups: [{name: g, query_offset: 0s, rules: ["+list+"]}]")
}

// status returns the status of a tenant's first group.
func (b *bed) status(tenant string) GroupStatus {
	status, found := b.ruler.Status(b.ruler.Definitions(b.control.State(), tenant)[0].Key)
	require.True(b.t, found)
	return status
}

// intercept sets a function that can delay or fail each call. It may be nil.
func (b *bed) intercept(hook func(call) error) {
	b.hookMu.Lock()
	defer b.hookMu.Unlock()
	b.hook = hook
}

// fail makes only the given kinds of calls unavailable.
func (b *bed) fail(kinds ...string) {
	b.intercept(func(c call) error {
		if slices.Contains(kinds, c.kind) {
			return fmt.Errorf("%w: no quorum", ErrUnavailable)
		}
		return nil
	})
}

func (b *bed) enter(c call) error {
	b.hookMu.Lock()
	hook := b.hook
	b.hookMu.Unlock()
	if hook == nil || c.ctx.Err() != nil {
		return c.ctx.Err()
	}
	return hook(c)
}

func (b *bed) Instant(ctx context.Context, tenant, query string, at time.Time, unwritten Unwritten) (promql.Vector, string, error) {
	if err := b.enter(call{ctx: ctx, kind: "query", tenant: tenant, query: query}); err != nil {
		return nil, "", err
	}
	s := b.stores[tenant]
	result, err := rules.EngineQueryFunc(s.engine, unwritten.AddTo(s.db, false, func([]*labels.Matcher) bool { return true }))(ctx, query, at)
	return result, "", err
}

func (b *bed) Select(ctx context.Context, tenant string, mint, maxt int64, visit func(storage.Series) error, ms ...*labels.Matcher) error {
	if err := b.enter(call{ctx: ctx, kind: "select", tenant: tenant}); err != nil {
		return err
	}
	return b.stores[tenant].visit(mint, maxt, visit, ms...)
}

// WithAlso ignores the other tenants' series, which package prom adds.
func (b *bed) WithAlso(func(string) bool) Reader { return b }

func (b *bed) CheckRecent(ctx context.Context, tenant string, _ time.Time) error {
	return b.enter(call{ctx: ctx, kind: "check", tenant: tenant})
}

func (b *bed) write(ctx context.Context, tenant string, _ uint64, samples promql.Vector, exempt bool) (map[int]error, error) {
	refused := map[int]error{}
	if err := b.enter(call{ctx: ctx, kind: "write", tenant: tenant, samples: samples, refused: refused}); err != nil {
		return nil, err
	}
	if exempt {
		clear(refused)
	}
	for i, s := range samples {
		if refused[i] == nil {
			b.stores[tenant].add(s)
		}
	}
	return refused, nil
}

// runUntil advances the clock to a time that counts from the start of the test.
func runUntil(elapsed time.Duration) {
	time.Sleep(time.Until(testkit.Epoch.Add(elapsed)))
	synctest.Wait()
}
