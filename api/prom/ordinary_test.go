package prom

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/budget"
)

var (
	ordinarySeed   = flag.Uint64("ordinary.seed", 1, "seed of the ordinary queries")
	ordinaryRounds = flag.Int("ordinary.rounds", 1, "how often each ordinary query runs, with another range and step")
	ordinaryFactor = flag.Int64("ordinary.factor", 8, "memory budget per byte of heap that Prometheus' engine needs")
)

// fleetMetrics describes the series of a job that has run for some time on a number of hosts.
type fleetMetrics struct {
	job   string
	hosts int
	age   time.Duration
}

// The jobs have about 9 million samples each, one per minute.
var ordinaryJobs = []fleetMetrics{{"month", 20, 30 * oneDay}, {"day", 600, oneDay}}

func (f fleetMetrics) series() (all []labels.Labels) {
	for i := range f.hosts {
		add := func(name string, pairs ...string) {
			all = append(all, labels.FromStrings(append(pairs, "__name__", name, "job", f.job, "instance", fmt.Sprintf("10.0.%d.%d:9100", i/250, i%250))...))
		}
		add("host_info", "release", fmt.Sprint("6.1.", i%3))
		for k, le := range []string{"0.1", "0.5", "1", "5", "+Inf"} {
			add("latency_bucket", "le", le)
			add("cpu_seconds_total", "cpu", fmt.Sprint(k))
		}
	}
	slices.SortFunc(all, labels.Compare)
	return all
}

// writeBlock writes the job's samples as a block, with the given number of samples per chunk.
func (f fleetMetrics) writeBlock(ctx context.Context, dir string, perChunk int) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, 16<<20)
	if err != nil {
		return promtsdb.BlockMeta{}, err
	}
	defer w.Close()
	for i, ls := range f.series() {
		var (
			metas []chunks.Meta
			app   chunkenc.Appender
			value float64
		)
		random := rand.New(rand.NewPCG(uint64(i), 0))
		for k := range int(f.age / time.Minute) {
			at := ms(f.age - time.Duration(k+1)*time.Minute)
			if k%perChunk == 0 {
				metas = append(metas, chunks.Meta{MinTime: at, Chunk: chunkenc.NewXORChunk()})
				app, _ = metas[len(metas)-1].Chunk.Appender()
			}
			value += float64(1+i%5) + random.Float64()
			if ls.Has("release") {
				value = 1
			}
			app.Append(0, at, value)
			metas[len(metas)-1].MaxTime = at
		}
		if err := w.Add(ls, metas); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(ctx)
}

// ordinaryQueries are the kinds of queries in dashboards and rules. JOB stands for a matcher, and RANGE
// for the whole time range of an instant query.
var ordinaryQueries = []string{
	`rate(cpu_seconds_total{JOB}[5m])`,
	`1 - avg(rate(cpu_seconds_total{JOB}[5m]))`,
	`sum by (instance) (irate({JOB, cpu=~".+"}[5m]))`,
	`topk(5, sum without (cpu) (increase(cpu_seconds_total{JOB}[10m])))`,
	`count by (__name__) ({JOB})`,
	`sum by (__name__) (last_over_time({JOB}[RANGE]))`,
	`sum(increase(cpu_seconds_total{JOB}[RANGE]))`,
	`rate(cpu_seconds_total{JOB}[5m]) * on (instance) group_left (release) host_info{JOB}`,
	`rate(cpu_seconds_total{JOB}[5m]) / ignoring (cpu) group_left () sum without (cpu) (rate(cpu_seconds_total{JOB}[5m]))`,
	`cpu_seconds_total{JOB} - cpu_seconds_total{JOB} offset 10m > 0`,
	`histogram_quantile(0.99, sum by (le, instance) (rate(latency_bucket{JOB}[5m])))`,
	`histogram_quantile(0.5, rate(latency_bucket{JOB}[5m]))`,
	`quantile by (cpu) (0.9, rate(cpu_seconds_total{JOB}[5m]))`,
	`quantile_over_time(0.95, cpu_seconds_total{JOB}[RANGE])`,
	`max_over_time(sum by (instance) (rate(cpu_seconds_total{JOB}[5m]))[RANGE:5m])`,
	`avg_over_time(rate(cpu_seconds_total{JOB}[5m])[30m:5m])`,
}

// ordinaryQuery is a query with its time range. A step of 0 means an instant query.
type ordinaryQuery struct {
	expr         string
	length, step time.Duration
}

func newOrdinaryQuery(random *rand.Rand, template string) ordinaryQuery {
	lengths := []time.Duration{time.Hour, 6 * time.Hour, oneDay, oneDay, oneDay, 7 * oneDay, 30 * oneDay, 30 * oneDay}
	q, job := ordinaryQuery{length: lengths[random.IntN(len(lengths))]}, "day"
	if q.length > oneDay {
		job = "month"
	}
	if !strings.Contains(template, "RANGE") {
		q.step = max(q.length/time.Duration(300+random.IntN(1500)), 15*time.Second).Truncate(time.Second)
	}
	q.expr = strings.NewReplacer("JOB", `job="`+job+`"`, "RANGE", model.Duration(q.length).String()).Replace(template)
	return q
}

func (q ordinaryQuery) url() string {
	if q.step == 0 {
		return "/api/v1/query?" + instant(q.expr)
	}
	return "/api/v1/query_range?" + url.Values{
		"query": {q.expr}, "start": {fmt.Sprint(base.Add(-q.length).Unix())}, "end": {fmt.Sprint(base.Unix())}, "step": {fmt.Sprint(q.step.Seconds())},
	}.Encode()
}

func heapAfterGC() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// measuredQuerier measures the heap when the engine closes it.
type measuredQuerier struct {
	storage.Querier
	heap *int64
}

func (q measuredQuerier) Close() error {
	*q.heap = heapAfterGC()
	return q.Querier.Close()
}

// inPrometheus evaluates the query with Prometheus' engine and block reader. It returns the encoded
// result and the live heap at the end of the evaluation, which is at most the peak.
func (q ordinaryQuery) inPrometheus(t *testing.T, blocks []*promtsdb.Block) (encoded string, heap int64) {
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 50_000_000, Timeout: time.Hour})
	defer engine.Close()
	from := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		var all []storage.Querier
		for _, b := range blocks {
			one, err := promtsdb.NewBlockQuerier(b, mint, maxt)
			require.NoError(t, err)
			all = append(all, one)
		}
		return measuredQuerier{storage.NewMergeQuerier(all, nil, storage.ChainedSeriesMerge), &heap}, nil
	})
	pq, err := engine.NewInstantQuery(t.Context(), from, nil, q.expr, base)
	if q.step > 0 {
		pq, err = engine.NewRangeQuery(t.Context(), from, nil, q.expr, base.Add(-q.length), base, q.step)
	}
	require.NoError(t, err)
	defer pq.Close()
	runtime.GC() // with the next collection, this empties the engine's pools
	before := heapAfterGC()
	res := pq.Exec(t.Context())
	require.NoError(t, res.Err)
	w := httptest.NewRecorder()
	require.NoError(t, send(t.Context(), w, &response{data: result{ResultType: res.Value.Type(), Result: res.Value}}))
	return strings.TrimSuffix(w.Body.String(), "}"), max(heap-before, 0)
}

// setBudget gives every member a new memory budget, and a directory for spill files.
func (b *testCluster) setBudget(bytes int64) {
	for _, m := range b.members {
		cfg := m.api.cfg
		cfg.Memory = fixedMemory(bytes)
		cfg.Memory.SpillTo(budget.SpillConfig{Dir: b.t.TempDir(), HasSpace: func(int64) bool { return true }})
		m.reader.LimitMemory(cfg.Memory)
		m.api = New(cfg)
	}
}

// ordinaryCluster returns a cluster with the ordinary jobs, whose replicas have cut their chunks at
// different times. Of three nodes, the first has only the job of one day.
func ordinaryCluster(t *testing.T, nodes int) *testCluster {
	b := newTestClusterAt(t, base.Add(-40*oneDay), nodes, nodes, func(c *Config) { c.MemberTimeout = time.Hour })
	key := b.AddTenant("a")
	for i, m := range b.members {
		for _, job := range ordinaryJobs {
			if nodes == 1 || i > 0 || job.age == oneDay {
				m.addBlock(key, job, 120-i)
			}
		}
	}
	return b
}

func (m *member) addBlock(key tsdb.Key, job fleetMetrics, perChunk int) {
	t := m.cluster.t
	require.NoError(t, m.DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) { return job.writeBlock(t.Context(), dir, perChunk) }))
}

// All samples are in blocks, so the budget needs nothing for the head.
func TestOrdinaryQueriesNeedABudgetInProportionToPrometheus(t *testing.T) {
	testkit.Slowest(t)
	if testkit.Race {
		t.Skip("runs in make test-long without the race detector, which decodes a month of samples too slowly")
	}
	var blocks []*promtsdb.Block
	for _, job := range ordinaryJobs {
		dir := t.TempDir() + "/block"
		_, err := blockdir.Write(dir, [16]byte{1}, func(dir string) (promtsdb.BlockMeta, error) { return job.writeBlock(t.Context(), dir, 120) })
		require.NoError(t, err)
		block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
		require.NoError(t, err)
		defer block.Close()
		blocks = append(blocks, block)
	}
	clusters, random := []*testCluster{ordinaryCluster(t, 1), ordinaryCluster(t, 3)}, rand.New(rand.NewPCG(*ordinarySeed, 0))
	for _, template := range slices.Repeat(ordinaryQueries, *ordinaryRounds) {
		q := newOrdinaryQuery(random, template)
		want, heap := q.inPrometheus(t, blocks)
		for _, b := range clusters {
			b.setBudget(256<<20 + *ordinaryFactor*heap)
			w, charged := httptest.NewRecorder(), int64(0)
			client := &observedClient{w, sync.OnceFunc(func() { charged, _ = b.members[0].api.cfg.Memory.Used() })}
			b.members[0].api.ServeTenant(client, httptest.NewRequestWithContext(t.Context(), http.MethodGet, q.url(), nil), "a")
			what := fmt.Sprintf("seed %d, %d nodes, %s over %v by %v, for which Prometheus needs %d MiB", *ordinarySeed, len(b.members), q.expr, q.length, q.step, heap>>20)
			t.Logf("%s: charged %d MiB", what, charged>>20)
			switch {
			case w.Code != http.StatusOK:
				t.Errorf("%s: %s", what, w.Body)
			case strings.Contains(q.expr, "avg("): // a folded average can differ in its last bits
				requireNearlyEqual(t, dataOf(t, want+"}"), dataOf(t, w.Body.String()), "avg", what)
			case !strings.HasPrefix(w.Body.String(), want) && !sameInAnyOrder(t, w.Body.String(), want+"}"):
				t.Errorf("%s: the results differ:\n%.300s\n%.300s", what, w.Body, want)
			}
		}
	}
}

// dataOf returns a response without its annotations.
func dataOf(t *testing.T, body string) reply {
	var r reply
	require.NoError(t, json.Unmarshal([]byte(body), &r))
	return reply{Data: r.Data}
}

// sameInAnyOrder reports whether two responses have the same series.
func sameInAnyOrder(t *testing.T, a, b string) bool {
	series := func(body string) (all []string) {
		var r struct {
			Data struct{ Result []json.RawMessage }
		}
		require.NoError(t, json.Unmarshal([]byte(body), &r))
		for _, one := range r.Data.Result {
			all = append(all, string(one))
		}
		return slices.Sorted(slices.Values(all))
	}
	return slices.Equal(series(a), series(b))
}
