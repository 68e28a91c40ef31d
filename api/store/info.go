package store

import (
	"context"
	"math"

	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
)

// Info reports the tenants and time ranges that this node has, so that a Querier can skip the node
// for other queries.
func (s *Server) Info(ctx context.Context, _ *infopb.InfoRequest) (*infopb.InfoResponse, error) {
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return nil, err
	}
	store := &infopb.StoreInfo{
		MinTime:                      math.MaxInt64,
		MaxTime:                      math.MaxInt64, // no upper bound, because the head keeps accepting new samples
		SupportsSharding:             true,
		SupportsWithoutReplicaLabels: true,
	}
	if len(views) == 0 {
		store.MinTime = math.MinInt64
	}
	// Thanos' alerts and web UI group endpoints by component type.
	out := &infopb.InfoResponse{
		ComponentType: "receive", Store: store, MetricMetadata: &infopb.MetricMetadataInfo{}, Status: &infopb.StatusInfo{},
		Exemplars: &infopb.ExemplarsInfo{MinTime: math.MinInt64, MaxTime: math.MaxInt64},
	}
	for _, v := range views {
		set := &storepb.LabelSet{Labels: labelsPB(v.external)}
		mint := v.data.Status(v.key).MinTime
		out.LabelSets = append(out.LabelSets, set)
		store.TsdbInfos = append(store.TsdbInfos, &infopb.TSDBInfo{Labels: set, MinTime: mint, MaxTime: math.MaxInt64})
		store.MinTime = min(store.MinTime, mint)
	}
	return out, nil
}
