package prom

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// allTenantsSet iterates over the series of many tenants, one tenant at a time, and adds the tenant
// label to each series. It prefetches the next tenants while the current one is read.
type allTenantsSet struct {
	ctx       context.Context // context of the Select call, which outlives the set
	querier   *querier
	from      selectFunc
	label     string
	remaining []*clusterpb.Tenant
	req       *peerpb.SelectRequest
	parts     [][]*peerpb.Matcher // the translated label matchers; each list needs a separate select
	sorted    bool

	prefetched []pendingTenant
	buffered   []*dedup.Series
	current    *dedup.Series
}

// pendingTenant is a tenant whose selects have been sent but not read yet.
type pendingTenant struct {
	tenant string
	sets   []storage.SeriesSet // one result per list of matchers in allTenantsSet.parts
}

func (s *allTenantsSet) prefetch() {
	for len(s.prefetched) < tenantsAtOnce && len(s.remaining) > 0 {
		t := s.remaining[0]
		s.remaining = s.remaining[1:]
		next := pendingTenant{tenant: t.GetId()}
		for _, ms := range s.parts {
			s.req.Matchers = ms
			next.sets = append(next.sets, s.from(s.ctx, t, s.req))
		}
		s.prefetched = append(s.prefetched, next)
	}
}

// Next advances to the next series. If the set must be sorted, it reads all tenants first.
func (s *allTenantsSet) Next() bool {
	for len(s.buffered) == 0 && len(s.prefetched) > 0 && s.Err() == nil {
		s.readNext()
		for s.sorted && len(s.prefetched) > 0 && s.Err() == nil {
			s.readNext()
		}
		if s.sorted {
			sortReplicas(s.buffered)
		}
	}
	if len(s.buffered) == 0 {
		return false
	}
	s.current, s.buffered = s.buffered[0], s.buffered[1:]
	return true
}

// readNext buffers the series of the next tenant. A stored label with the same name as the tenant
// label is renamed, which can make two series identical; such series are merged.
func (s *allTenantsSet) readNext() {
	next := s.prefetched[0]
	s.prefetched = s.prefetched[1:]
	s.prefetch()
	var out []*dedup.Series
	renamed := false
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, set := range next.sets {
		for set.Next() {
			r := set.At().(*dedup.Series)
			renamed = renamed || r.Lset.Has(s.label)
			out = append(out, &dedup.Series{Lset: operatorLabels(b, r.Lset, s.label, next.tenant), Chunks: r.Chunks, Period: r.Period, Votes: r.Votes})
		}
	}
	if renamed {
		out = mergeEqual(out)
	}
	s.buffered = append(s.buffered, out...)
}

func sortReplicas(all []*dedup.Series) {
	slices.SortStableFunc(all, func(a, b *dedup.Series) int { return labels.Compare(a.Lset, b.Lset) })
}

// mergeEqual merges series with equal labels.
func mergeEqual(all []*dedup.Series) []*dedup.Series {
	sortReplicas(all)
	var out []*dedup.Series
	for _, r := range all {
		if n := len(out); n > 0 && labels.Equal(out[n-1].Lset, r.Lset) {
			out[n-1].Chunks, out[n-1].Votes = append(out[n-1].Chunks, r.Chunks...), nil // these samples come from different series, not from replicas that disagree, so majority voting must not pick between them
			continue
		}
		out = append(out, r)
	}
	return out
}

func (s *allTenantsSet) At() storage.Series                { return s.current }
func (s *allTenantsSet) Err() error                        { return errors.Join(s.ctx.Err(), s.querier.Failure()) }
func (s *allTenantsSet) Warnings() annotations.Annotations { return nil }
