package store

import (
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/proto/storepb"
)

func TestASearchAmongMetricNamesIsNoUse(t *testing.T) {
	var uses *metricuse.Tracker
	b := twoTenants(t, func(cfg *Config, _ *Data) {
		uses = metricuse.New(metricuse.Config{State: cfg.State, Now: time.Now, File: filepath.Join(t.TempDir(), "uses.json"), Log: slog.New(slog.DiscardHandler)})
		cfg.MetricUses = uses
	})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, uses.Run(ended)) // reads the file
	byName := func(expr string) []*storepb.LabelMatcher {
		return []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "__name__", Value: expr}}
	}
	_, err := b.store.LabelNames(t.Context(), &storepb.LabelNamesRequest{End: 100, Matchers: byName("names.*")})
	require.NoError(t, err)
	for _, c := range [][2]string{{"__name__", "typed"}, {"job", "values.*"}, {"job", "variable"}} {
		_, err = b.store.LabelValues(t.Context(), &storepb.LabelValuesRequest{Label: c[0], End: 100, Matchers: byName(c[1])})
		require.NoError(t, err)
	}
	b.mustSeries(&storepb.SeriesRequest{MaxTime: 100, Matchers: byName("series.*"), SkipChunks: true})
	b.mustSeries(&storepb.SeriesRequest{MaxTime: 100, Matchers: byName("samples.*")})

	got := uses.Of(b.State().Tenant("a"))
	require.Equal(t, []string{"variable"}, slices.Collect(maps.Keys(got.Names)))
	require.Equal(t, []string{`{__name__=~"samples.*"}`}, slices.Collect(maps.Keys(got.Patterns)))
}
