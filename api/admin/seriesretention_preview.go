package admin

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// dryRunCountTimeout limits the counting in a dry run. The CLI waits for two minutes.
	dryRunCountTimeout = 90 * time.Second
	// maxLargestMetrics is the number of metrics that an EntryEffect names.
	maxLargestMetrics = 5
)

// EntrySizes holds the bytes per day of the series whose first match is one entry of series_retention. Replicas count once.
type EntrySizes struct {
	Total float64
	// Metrics maps names to their share of Total. It may lack the smallest metrics.
	Metrics map[string]float64
}

// EntryMetric describes the series of one metric whose first match is one entry of series_retention.
type EntryMetric struct {
	Name string `json:"name"`
	// Series is omitted if counting has failed, and BytesPerDay if no recent samples were measured.
	Series      int64 `json:"series,omitempty"`
	BytesPerDay int64 `json:"bytes_per_day,omitempty"`
}

// previewEntries adds the series of each entry to out, and in a dry run its bytes and largest metrics. It returns the
// series, or nil if they are unknown. A failure only causes a warning, because a list must remain correctable.
func (a *api) previewEntries(r *http.Request, w *warnings, t *clusterpb.Tenant, out *SeriesRetentionEffect) seriesretention.SeriesCounts {
	limit, err := a.timeoutOf(r)
	if err != nil || a.cfg.CountSeries == nil {
		return nil
	}
	if dry, _ := isDryRun(r); !dry {
		ctx, cancel := context.WithTimeout(r.Context(), limit/2) // the client must still be waiting when the change is proposed
		defer cancel()
		return a.countByEntry(ctx, w, t, out)
	}
	ctx, cancel := context.WithTimeout(r.Context(), dryRunCountTimeout)
	defer cancel()
	sizes := make([]EntrySizes, len(out.Entries))
	var unmeasured []string
	var measuring sync.WaitGroup
	if a.cfg.RetentionSizes != nil {
		measuring.Go(func() { sizes, unmeasured = a.cfg.RetentionSizes(ctx, t.GetId(), t.GetSpec().GetSeriesRetention()) })
	}
	counts := a.countByEntry(ctx, w, t, out)
	measuring.Wait()
	if len(unmeasured) > 0 {
		w.addf("the bytes per day of series_retention may be too low, because %s did not report them", state.ShortList(unmeasured))
	}
	for i := range out.Entries {
		var series map[string]int64
		if counts != nil {
			series = counts[i]
		}
		out.Entries[i].addMetrics(series, sizes[i])
	}
	return counts
}

// countByEntry adds the number of series of each entry to out. It returns nil if counting fails.
func (a *api) countByEntry(ctx context.Context, w *warnings, t *clusterpb.Tenant, out *SeriesRetentionEffect) seriesretention.SeriesCounts {
	list := seriesretention.Compile(t)
	all := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, "")}}
	groupOf := func(ls labels.Labels) string { // the entry's index in one byte, and the metric name
		i := list.FirstMatch(ls)
		if i < 0 {
			i = len(list)
		}
		return string(rune(i)) + metricNameOf(ls)
	}
	groups, notes, err := a.cfg.CountSeries(ctx, t.GetId(), all, state.DeletionStart, a.node.Time().UnixMilli(), groupOf)
	if err != nil {
		w.addf("the series of series_retention could not be counted, so check its selectors with queries: %v", err)
		return nil
	}
	w.add(notes)
	counts, totals := make(seriesretention.SeriesCounts, len(list)+1), make([]int64, len(list)+1)
	for i := range counts {
		counts[i] = map[string]int64{}
	}
	for group, n := range groups {
		counts[group[0]][group[1:]] = n
		totals[group[0]] += n
	}
	out.Unmatched = &totals[len(list)]
	for i := range out.Entries {
		out.Entries[i].Series = &totals[i]
		if totals[i] == 0 && len(groups) > 0 {
			w.addf("%s applies to no series: check its selector and the earlier entries; a regular expression must match the whole value", state.RetentionEntryField(i))
		}
	}
	return counts
}

// addMetrics sets the entry's largest metrics. The series by metric name are nil if counting has failed.
func (e *EntryEffect) addMetrics(series map[string]int64, sizes EntrySizes) {
	var all []EntryMetric
	for name, n := range series {
		all = append(all, EntryMetric{name, n, int64(math.Round(sizes.Metrics[name]))})
	}
	for name, bytes := range sizes.Metrics {
		if series[name] == 0 {
			all = append(all, EntryMetric{Name: name, BytesPerDay: int64(math.Round(bytes))})
		}
	}
	slices.SortFunc(all, func(a, b EntryMetric) int {
		return cmp.Or(cmp.Compare(b.BytesPerDay, a.BytesPerDay), cmp.Compare(b.Series, a.Series), cmp.Compare(a.Name, b.Name))
	})
	e.Metrics, e.BytesPerDay = len(series), int64(math.Round(sizes.Total))
	e.Largest = all[:min(len(all), maxLargestMetrics)]
}
