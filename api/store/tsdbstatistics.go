package store

import (
	"github.com/prometheus/prometheus/tsdb/index"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/statuspb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

const (
	defaultStatistics = 10
	maxStatistics     = 1000
)

// TSDBStatistics reports, for each tenant, the metrics, labels and label values with the most
// series in this node's head.
func (s *Server) TSDBStatistics(in *statuspb.TSDBStatisticsRequest, stream grpc.ServerStreamingServer[statuspb.TSDBStatisticsResponse]) error {
	ctx := stream.Context()
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return err
	}
	account := s.openAccount(ctx)
	defer account.Close()
	matchers, err := budget.ParseMatchers(account, in.GetMatchers(), matchTypes)
	if err != nil {
		return err
	}
	leave, err := s.waitTurn(ctx)
	if err != nil {
		return err
	}
	defer leave()
	limit := int(in.GetLimit())
	if limit <= 0 {
		limit = defaultStatistics
	}
	limit = min(limit, maxStatistics)
	all := map[string]*statuspb.TSDBStatisticsEntry{}
	for _, v := range views {
		inner, matches := splitExternal(matchers, v.external)
		if !matches || len(inner) > 0 || in.GetTenant() != "" && in.GetTenant() != v.key.Tenant {
			continue
		}
		st := v.data.HeadStats(v.key, limit)
		if st == nil {
			continue
		}
		all[v.key.Tenant] = &statuspb.TSDBStatisticsEntry{
			HeadStatistics: &statuspb.HeadStatistics{
				NumSeries: st.NumSeries, MinTime: st.MinTime, MaxTime: st.MaxTime, NumLabelPairs: int64(st.IndexPostingStats.NumLabelPairs),
			},
			SeriesCountByMetricName:     statisticsOf(st.IndexPostingStats.CardinalityMetricsStats),
			LabelValueCountByLabelName:  statisticsOf(st.IndexPostingStats.CardinalityLabelStats),
			MemoryInBytesByLabelName:    statisticsOf(st.IndexPostingStats.LabelValueStats),
			SeriesCountByLabelValuePair: statisticsOf(st.IndexPostingStats.LabelValuePairsStats),
		}
	}
	return stream.Send(&statuspb.TSDBStatisticsResponse{
		Result: &statuspb.TSDBStatisticsResponse_Statistics{Statistics: &statuspb.TSDBStatistics{Statistics: all}},
	})
}

func statisticsOf(stats []index.Stat) []*statuspb.Statistic {
	out := make([]*statuspb.Statistic, len(stats))
	for i, s := range stats {
		out[i] = &statuspb.Statistic{Name: s.Name, Value: s.Count}
	}
	return out
}
