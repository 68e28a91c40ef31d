package usage

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/census"
)

const (
	// cardinalityTimeout is how long to wait for a member's cardinality report. A million series
	// take about a second on an idle CPU.
	cardinalityTimeout = time.Minute
	// cardinalityAge is how long a cardinality result is cached.
	cardinalityAge = 15 * time.Second
	// keptCardinalities is the maximum number of cached cardinality results.
	keptCardinalities = 8
	// maxNames is the maximum number of distinct names, such as metric names, that are tracked
	// while series counts are summed.
	maxNames = 1 << 16
	// maxLabels is the maximum number of label names that are tracked while cardinality statistics
	// are summed. Each label takes up to 16 KiB.
	maxLabels = 1 << 10
)

// cardinalityQuery requests the cardinality statistics of one tenant, or of all tenants if Tenant
// is empty.
type cardinalityQuery struct {
	moment
	Tenant string
	// Own is true if the request comes from the tenant itself. Such requests do not delay
	// operators' requests.
	Own bool
	// Most is the maximum length of each top-N list in the response. A member sends more entries
	// than the client wants, because a metric may rank higher on another member. Only a few
	// distinct limits are used, so that requests can share cached results.
	Most int
	// Deletions is the revision of the last deletion or undo of series that the response must include.
	Deletions uint64
}

// lastDeletion returns the value of cardinalityQuery.Deletions.
func lastDeletion(st *state.State, tenant string) (revision uint64) {
	if tenant != "" {
		return st.Tenant(tenant).GetDeletions().GetRevision()
	}
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) { revision = max(revision, t.GetDeletions().GetRevision()) })
	return revision
}

// cardinality holds cardinality statistics, summed over several tenants or several nodes.
type cardinality struct {
	census.Cardinality
	Tenants []census.Count
}

func (r *Reporter) localCardinality(ctx context.Context, q cardinalityQuery) (*cardinality, error) {
	cache := &r.operatorCache
	if q.Own {
		cache = &r.tenantCache
	}
	if err := read.AwaitDeletions(ctx, r.cfg.State, q.Deletions); err != nil {
		return nil, err
	}
	q.Deletions = lastDeletion(r.cfg.State(), q.Tenant)
	return cache.get(ctx, q, r.cfg.Now, func() (*cardinality, error) {
		st := r.cfg.State()
		p, sum := newParts(st, r.cfg.Self, q.moment), newCardinalitySum()
		var err error
		add := func(t *clusterpb.Tenant) bool {
			var c *census.Cardinality
			if c, err = r.cfg.Store.Usage().Cardinality(ctx, keyOf(t), p.of(t), q.Most); c != nil && c.Series > 0 {
				sum.add(&cardinality{*c, []census.Count{{Name: t.GetId(), Value: c.Series}}})
			}
			return err == nil
		}
		if q.Tenant == "" {
			st.WalkTenants("", add)
		} else if t := st.Tenant(q.Tenant); t != nil {
			add(t)
		}
		return sum.result(q.Most), err
	})
}

// cardinalityCache computes cardinality statistics for one request at a time, and caches the most
// recent results.
type cardinalityCache struct {
	turn chan struct{} // semaphore that guards the cached results
	kept []keptCardinality
}

type keptCardinality struct {
	cardinalityQuery
	at    time.Time
	value *cardinality
}

func (c *cardinalityCache) get(ctx context.Context, q cardinalityQuery, now func() time.Time, compute func() (*cardinality, error)) (*cardinality, error) {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	at := now()
	c.kept = slices.DeleteFunc(c.kept, func(k keptCardinality) bool { return at.Sub(k.at).Abs() >= cardinalityAge })
	for _, k := range c.kept {
		if k.Tenant == q.Tenant && k.Most == q.Most && k.Deletions == q.Deletions && q.samePart(k.moment) {
			return k.value, nil
		}
	}
	value, err := compute()
	if err != nil {
		return nil, err
	}
	if len(c.kept) >= keptCardinalities {
		c.kept = c.kept[1:]
	}
	c.kept = append(c.kept, keptCardinality{q, now(), value})
	return value, nil
}

// cardinalitySum accumulates cardinality statistics.
type cardinalitySum struct {
	total                                         census.Cardinality
	metrics, pairs, newMetrics, newPairs, tenants counts
	labels                                        map[string]*census.LabelUse
}

func newCardinalitySum() *cardinalitySum {
	return &cardinalitySum{
		total:   census.Cardinality{MinTime: math.MaxInt64, MaxTime: math.MinInt64, NewSince: math.MinInt64},
		metrics: counts{}, pairs: counts{}, newMetrics: counts{}, newPairs: counts{}, tenants: counts{},
		labels: map[string]*census.LabelUse{},
	}
}

// add adds cardinality statistics to the running total, without modifying its argument.
func (s *cardinalitySum) add(c *cardinality) {
	s.total.Series += c.Series
	s.total.Chunks += c.Chunks
	s.total.MinTime = min(s.total.MinTime, c.MinTime)
	s.total.MaxTime = max(s.total.MaxTime, c.MaxTime)
	s.total.NewSince = max(s.total.NewSince, c.NewSince)
	s.total.LabelPairs.Merge(c.LabelPairs)
	s.metrics.add(c.Metrics)
	s.pairs.add(c.Pairs)
	s.newMetrics.add(c.NewMetrics)
	s.newPairs.add(c.NewPairs)
	s.tenants.add(c.Tenants)
	for _, l := range c.Labels {
		of := s.labels[l.Name]
		if of == nil {
			of = &census.LabelUse{Name: l.Name}
			s.labels[l.Name] = of
		}
		of.Bytes += l.Bytes
		of.Values.Merge(l.Values)
	}
	if len(s.labels) > maxLabels {
		for _, l := range s.labelsBy(valuesOf)[maxLabels/2:] {
			delete(s.labels, l.Name)
		}
	}
}

// result returns the summed cardinality statistics, with each list truncated to its largest
// entries.
func (s *cardinalitySum) result(most int) *cardinality {
	s.total.LabelPairs.Count() // Count is called only for its side effect of compacting the set of label pairs
	out := &cardinality{s.total, s.tenants.largest(most)}
	out.Metrics, out.Pairs = s.metrics.largest(most), s.pairs.largest(most)
	out.NewMetrics, out.NewPairs = s.newMetrics.largest(most), s.newPairs.largest(most)
	byValues, byBytes := s.labelsBy(valuesOf), s.labelsBy(bytesOf)
	kept := map[string]bool{}
	for _, l := range append(byValues[:min(most, len(byValues))], byBytes[:min(most, len(byBytes))]...) {
		if !kept[l.Name] {
			kept[l.Name] = true
			out.Labels = append(out.Labels, *l)
		}
	}
	return out
}

func valuesOf(l *census.LabelUse) int64 { return l.Values.Count() }
func bytesOf(l *census.LabelUse) int64  { return l.Bytes }

// labelsBy returns the labels in descending order of the given measure.
func (s *cardinalitySum) labelsBy(number func(*census.LabelUse) int64) []*census.LabelUse {
	return slices.SortedFunc(maps.Values(s.labels), func(a, b *census.LabelUse) int {
		return cmp.Or(cmp.Compare(number(b), number(a)), cmp.Compare(a.Name, b.Name))
	})
}

// counts sums counts by name. If there are too many names, it drops the smallest counts.
type counts map[string]int64

func (c counts) add(list []census.Count) {
	for _, one := range list {
		c[one.Name] += one.Value
	}
	if len(c) > maxNames {
		kept := c.largest(maxNames / 2)
		clear(c)
		c.add(kept)
	}
}

func (c counts) largest(most int) []census.Count {
	all := make([]census.Count, 0, len(c))
	for name, n := range c {
		all = append(all, census.Count{Name: name, Value: n})
	}
	slices.SortFunc(all, func(a, b census.Count) int {
		return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name))
	})
	return all[:min(most, len(all))]
}
