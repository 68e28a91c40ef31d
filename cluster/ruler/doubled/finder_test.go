package doubled

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

var now = time.UnixMilli(1_800_000_000_123)

func ago(seconds int64) int64 { return now.UnixMilli() - 1000*seconds }

// series has a sample at each age in seconds. The values are those of a checkpoint.
func series(name string, ages ...int64) promql.Series {
	s := promql.Series{Metric: labels.FromStrings(model.MetricNameLabel, name)}
	for _, age := range ages {
		s.Floats = append(s.Floats, promql.FPoint{T: ago(age), F: float64(ago(age)) / 1000})
	}
	return s
}

// bed gives every tenant the same group, which n1 owns, and the same series.
type bed struct {
	*Finder
	group  rulefmt.RuleGroup
	series []promql.Series
	later  []promql.Series // added after the first read
	visits int
}

func newBed(stored []promql.Series, recorded ...string) *bed {
	b := &bed{series: stored}
	for _, name := range recorded {
		b.group.Rules = append(b.group.Rules, rulefmt.Rule{Record: name})
	}
	b.Finder = New(Config{
		Node: "n1", State: state.EmptyState, Now: func() time.Time { return now }, Select: b.read, Log: slog.New(slog.DiscardHandler),
		Definitions: func(*state.State, string) []ruler.Definition {
			return []ruler.Definition{{Spec: &b.group, Owner: "n1"}}
		},
	})
	return b
}

func (b *bed) read(_ context.Context, _ string, _, _ int64, visit func(storage.Series) error, ms ...*labels.Matcher) error {
	for _, s := range b.series {
		if ms[0].Matches(s.Metric.Get(model.MetricNameLabel)) {
			b.visits++
			if err := visit(promql.NewStorageSeries(s)); err != nil {
				return err
			}
		}
	}
	b.series = append(b.series, b.later...)
	b.later = nil
	return nil
}

func (b *bed) doubled(t *testing.T) []string {
	b.update(t.Context(), "a")
	return b.found["a"]
}

func TestOnlyASendersCurrentSamplesCount(t *testing.T) {
	ended := series("r", 130, 70, 10)
	ended.Floats[2].F = math.Float64frombits(value.StaleNaN)
	histograms := series("r")
	histograms.Histograms = []promql.HPoint{{T: ago(70), H: &histogram.FloatHistogram{}}, {T: ago(10), H: &histogram.FloatHistogram{}}}
	for name, c := range map[string]struct {
		series  promql.Series
		doubled bool
	}{
		"sender":                    {series("r", 70, 10), true},
		"sender of histograms":      {histograms, true},
		"sender in muster's series": {series("r", 130, 120, 70, 60), true},
		"own results":               {series("r", 180, 120, 90, 60), false},
		"unfinished evaluation":     {series("r", 600, 180, 120, 30), false},
		"stopped sender":            {series("r", 230, 170), false},
		"ended series":              {ended, false},
		"other metric":              {series("rr", 70, 10), false},
	} {
		b := newBed([]promql.Series{series(ruler.CheckpointMetric, 180, 120), series(ruler.PartialCheckpointMetric, 90, 60), c.series}, "r")
		require.Equal(t, c.doubled, len(b.doubled(t)) > 0, name)
	}
}

func TestAGroupThatCatchesUpIsNoSender(t *testing.T) {
	b := newBed(nil, "r")
	b.later = []promql.Series{series("r", 180, 120, 60), series(ruler.CheckpointMetric, 180, 120)}
	require.Empty(t, b.doubled(t))
}

func TestResultsWhoseCheckpointsAreDeferredAreNoSenders(t *testing.T) {
	b := newBed([]promql.Series{series("r")}, "r")
	isResult := ruler.Definition{Spec: &b.group}.ResultTimes()
	for ms := ago(180); ms < ago(0); ms++ {
		if isResult(ms) {
			b.series[0].Floats = append(b.series[0].Floats, promql.FPoint{T: ms})
		}
	}
	require.Len(t, b.series[0].Floats, 3)
	require.Empty(t, b.doubled(t))
}

func TestHourlyRulesAreFound(t *testing.T) {
	b := newBed([]promql.Series{series("r", 7100, 3500)}, "r")
	b.group.Interval = model.Duration(time.Hour)
	require.Equal(t, []string{"r"}, b.doubled(t))
}

func TestOneSampleSufficesForANewRule(t *testing.T) {
	b := newBed([]promql.Series{series("old", 10), series("new(", 10)}, "old")
	file := &clusterpb.RuleFile{Text: "groups: [{name: g, rules: [{record: old}, {record: new(}]}]"}
	require.Equal(t, []string{"new("}, b.InFiles(t.Context(), "a", []*clusterpb.RuleFile{file}))
}

func TestALargeMetricIsCutShortAndHidesNoOther(t *testing.T) {
	stored := slices.Repeat([]promql.Series{series("large", 10)}, 3*maxSeriesPerMetric)
	stored[maxSeriesPerMetric-1] = series("large", 70, 10)
	b := newBed(append(stored, series("r", 70, 10)), "large", "r")
	require.Equal(t, []string{"large", "r"}, b.doubled(t))
	require.Equal(t, maxSeriesPerMetric+2, b.visits)
}

func TestTooManyCheckpointsEndTheSearch(t *testing.T) {
	for count, want := range map[int][]string{maxCheckpoints: {"r"}, maxCheckpoints + 1: nil} {
		checkpoints := series(ruler.CheckpointMetric)
		for i := range count {
			checkpoints.Floats = append(checkpoints.Floats, promql.FPoint{T: ago(230) + int64(i), F: float64(i)})
		}
		require.Equal(t, want, newBed([]promql.Series{checkpoints, series("r", 70, 10)}, "r").doubled(t))
	}
}

func TestTheReportIsBoundedAndFollowsTheOwner(t *testing.T) {
	var names []string
	var stored []promql.Series
	for i := range 2 * namesPerRead {
		names = append(names, fmt.Sprint("r", i))
		stored = append(stored, series(names[i], 70, 10))
	}
	b := newBed(stored, names...)
	for _, tenant := range []string{"a", "b", "c", "d"} {
		b.update(t.Context(), tenant)
	}
	require.Len(t, b.Report(), MaxTenants)
	require.Len(t, b.Report()[0].GetMetrics(), MaxMetrics+1)
	b.cfg.Node = "n2"
	require.Empty(t, b.doubled(t))
}
