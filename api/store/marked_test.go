package store

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestAQuerierThatWouldCountAMarkedSeriesTwiceIsWarned(t *testing.T) {
	b := newTestServer(t, func(c *Config, _ *Data) {
		c.HasMarks = func(_ tsdb.Key, mint, _ int64) bool { return mint < 50 }
	})
	b.write(b.AddTenant("shop"),
		at(labels.FromStrings("__name__", "marked", "exported_tenant_id", "x"), 1, 100),
		at(labels.FromStrings("__name__", "unmarked", "exported_tenant_id", "x", "tenant_id", "y"), 1, 100))
	for name, c := range map[string]struct {
		metric   string
		mint     int64
		without  []string
		warnings int
	}{
		"the flag is missing": {"marked", 0, []string{"receive_replica"}, 1},
		"the flag is set":     {"marked", 0, []string{"receive_replica", exported.Mark}, 0},
		"no deduplication":    {"marked", 0, nil, 0},
		"not uploaded yet":    {"marked", 50, []string{"receive_replica"}, 0},
		"another series":      {"unmarked", 0, []string{"receive_replica"}, 0},
	} {
		got, err := b.series(t.Context(), &storepb.SeriesRequest{MinTime: c.mint, MaxTime: 1000, Matchers: []*storepb.LabelMatcher{eq("__name__", c.metric)}, WithoutReplicaLabels: c.without})
		require.NoError(t, err, name)
		require.Len(t, got.series, 1, name)
		require.Len(t, got.warnings, c.warnings, name)
	}
}
