package store

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/statuspb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestStatisticsOfTheHeads(t *testing.T) {
	b := newTestServer(t)
	a := b.AddTenant("a")
	b.AddTenant("empty")
	b.write(a, at(labels.FromStrings("__name__", "up", "job", "x"), 1000), at(labels.FromStrings("__name__", "up", "job", "y"), 1000), at(labels.FromStrings("__name__", "down"), 2000))
	info, err := b.info.Info(t.Context(), &infopb.InfoRequest{})
	require.NoError(t, err)
	require.NotNil(t, info.Status, "a Querier asks only stores that announce the service")
	ask := func(in *statuspb.TSDBStatisticsRequest) map[string]*statuspb.TSDBStatisticsEntry {
		t.Helper()
		stream, err := statuspb.NewStatusClient(b.Conn()).TSDBStatistics(t.Context(), in)
		require.NoError(t, err)
		got, err := stream.Recv()
		require.NoError(t, err)
		return got.GetStatistics().GetStatistics()
	}
	got := ask(&statuspb.TSDBStatisticsRequest{Limit: 1})["a"]
	require.EqualValues(t, 3, got.GetHeadStatistics().GetNumSeries())
	require.EqualValues(t, 2000, got.GetHeadStatistics().GetMaxTime())
	require.Len(t, got.GetSeriesCountByMetricName(), 1)
	require.Equal(t, "up", got.GetSeriesCountByMetricName()[0].GetName())
	require.EqualValues(t, 2, got.GetSeriesCountByMetricName()[0].GetValue())
	require.Empty(t, ask(&statuspb.TSDBStatisticsRequest{Tenant: "b"}))
	require.Empty(t, ask(&statuspb.TSDBStatisticsRequest{Matchers: []*storepb.LabelMatcher{{Name: "tenant_id", Value: "b"}}}))
}

func TestHealthFollowsReadiness(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var away atomic.Bool
		b := newTestServer(t, func(c *Config, _ *Data) {
			c.Ready = func() error {
				if away.Load() {
					return errors.New("is stopping")
				}
				return nil
			}
		})
		health := grpc_health_v1.NewHealthClient(b.Conn())
		watch, err := health.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		require.NoError(t, err)
		for _, want := range []grpc_health_v1.HealthCheckResponse_ServingStatus{grpc_health_v1.HealthCheckResponse_SERVING, grpc_health_v1.HealthCheckResponse_NOT_SERVING} {
			away.Store(want == grpc_health_v1.HealthCheckResponse_NOT_SERVING)
			got, err := health.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
			require.NoError(t, err)
			require.Equal(t, want, got.Status)
			seen, err := watch.Recv()
			require.NoError(t, err)
			require.Equal(t, want, seen.Status)
		}
	})
}
