package usage

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxSizesPerEntry limits the metrics that a member reports for one entry of series_retention. The smallest are left out.
const maxSizesPerEntry = 1000

type retentionQuery struct {
	moment
	Tenant string
	// List is an encoded clusterpb.SeriesRetention, which need not be in force.
	List []byte
}

// RetentionSizes measures a tenant's recent samples by the first matching entry of a list. It also returns the members
// that did not respond.
func (r *Reporter) RetentionSizes(ctx context.Context, tenant string, list *clusterpb.SeriesRetention) (sizes []admin.EntrySizes, missing []string) {
	encoded, _ := list.MarshalVT() // the message has no field that can fail
	answers, missing := r.retention.DoTogether(ctx, func(answering []string) retentionQuery { return retentionQuery{r.moment(answering), tenant, encoded} })
	sizes = newEntrySizes(list)
	for _, a := range answers {
		for i, part := range a.Body[:min(len(a.Body), len(sizes))] {
			sizes[i].Total += part.Total
			for name, bytes := range part.Metrics {
				sizes[i].Metrics[name] += bytes
			}
		}
	}
	return sizes, missing
}

func newEntrySizes(list *clusterpb.SeriesRetention) []admin.EntrySizes {
	sizes := make([]admin.EntrySizes, len(list.GetRules()))
	for i := range sizes {
		sizes[i].Metrics = map[string]float64{}
	}
	return sizes
}

func (r *Reporter) localRetentionSizes(ctx context.Context, q retentionQuery) ([]admin.EntrySizes, error) {
	spec := &clusterpb.TenantSpec{SeriesRetention: &clusterpb.SeriesRetention{}}
	if err := spec.SeriesRetention.UnmarshalVT(q.List); err != nil {
		return nil, err
	}
	select {
	case r.operatorCache.turn <- struct{}{}:
		defer func() { <-r.operatorCache.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	st := r.cfg.State()
	t := st.Tenant(q.Tenant)
	if t == nil { // the tenant is not in this node's control state yet
		return nil, nil
	}
	measured, err := r.metricSizes(ctx, st, t, q.moment, seriesretention.Compile(&clusterpb.Tenant{Spec: spec}))
	if err != nil {
		return nil, err
	}
	perDay := float64(state.Day) / float64(max(measured.EndMs-measured.StartMs, 1))
	sizes := newEntrySizes(spec.SeriesRetention)
	for i := range sizes {
		all := sizes[i].Metrics
		for _, m := range measured.Metrics {
			if i+1 < len(m.ClassBytes) && m.ClassBytes[i+1] > 0 {
				all[m.Name] = float64(m.ClassBytes[i+1]) * perDay
				sizes[i].Total += all[m.Name]
			}
		}
		names := slices.SortedFunc(maps.Keys(all), func(a, b string) int { return cmp.Compare(all[b], all[a]) })
		for _, name := range names[min(len(names), maxSizesPerEntry):] {
			delete(all, name)
		}
	}
	return sizes, nil
}
