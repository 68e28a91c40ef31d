package account

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestTheCommandsForAFullMetricAreSafeToPaste(t *testing.T) {
	perMetric := &clusterpb.SeriesPerMetric{Default: 50, Metrics: []*clusterpb.MetricLimit{{Name: "m_bucket", Series: 7}, {Name: "up"}}}
	for name, want := range map[string][]string{
		"a:b":      {"--series-per-metric 50,a:b=100,m_bucket=7,up=0`", "--tenant pay a:b`"},
		"m_bucket": {"--series-per-metric 50,m_bucket=14,up=0`", "quantiles of this histogram are unreliable"},
		"x.$(y)":   {"--series-per-metric '50,m_bucket=7,up=0,x.$(y)=100'`", `--tenant pay '{"x.$(y)"}'`},
		"x';y":     {"--series-per-metric 100,m_bucket=7,up=0`", "--tenant pay SELECTOR`"},
		"x`y":      {"--tenant pay SELECTOR`"},
	} {
		r := FullMetric{Tenant: "pay", Name: name, Limits: perMetric}.Reason(1, "")
		for _, text := range want {
			require.Contains(t, r.At, text)
			require.Contains(t, r.Detail, text)
		}
	}
}
