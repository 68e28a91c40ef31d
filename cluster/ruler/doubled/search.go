package doubled

import (
	"context"
	"errors"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
)

const (
	// margin allows for the delay and the clock of a sender.
	margin = time.Minute
	// The time ranges of reads double from minWindow to maxWindow, so that groups share their reads.
	minWindow = 4 * time.Minute
	maxWindow = 32 * minWindow

	namesPerRead       = 200
	maxSeriesPerMetric = 10_000
	maxCheckpoints     = 250_000
)

var (
	errManySeries      = errors.New("a metric has too many series")
	errManyCheckpoints = errors.New("the tenant has too many checkpoints")
)

// A schedule says how old the samples of a sender that still evaluates a rule can be.
type schedule struct{ newest, previous time.Duration }

func (s schedule) window() time.Duration {
	window := minWindow
	for window < min(s.previous, maxWindow) {
		window *= 2
	}
	return window
}

// recordedBy returns the slowest schedule of each metric that the groups record.
func recordedBy(groups []ruler.Definition) map[string]schedule {
	metrics := map[string]schedule{}
	for _, g := range groups {
		newest := g.Interval() + g.QueryOffset() + margin
		for _, r := range g.Spec.Rules {
			if r.Record != "" && newest > metrics[r.Record].newest {
				metrics[r.Record] = schedule{newest, newest + g.Interval()}
			}
		}
	}
	return metrics
}

// resultTimes holds the Definition.ResultTimes of the groups that record each metric.
type resultTimes map[string][]func(int64) bool

func resultTimesOf(groups []ruler.Definition) resultTimes {
	all := resultTimes{}
	for i, g := range groups {
		metrics := recordedBy(groups[i : i+1])
		if len(metrics) == 0 {
			continue
		}
		times := g.ResultTimes()
		for name := range metrics {
			all[name] = append(all[name], times)
		}
	}
	return all
}

func (r resultTimes) has(name string, t int64) bool {
	return slices.ContainsFunc(r[name], func(has func(int64) bool) bool { return has(t) })
}

// search returns the first doubled metrics of the groups. stored has the groups that muster already evaluates.
func (f *Finder) search(ctx context.Context, tenant string, groups, stored []ruler.Definition) (found []string) {
	wanted := recordedBy(groups)
	running := resultTimesOf(stored)
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	byWindow := map[time.Duration][]string{}
	for name, s := range wanted {
		byWindow[s.window()] = append(byWindow[s.window()], name)
	}
	for _, window := range slices.Sorted(maps.Keys(byWindow)) {
		now := f.cfg.Now()
		s := scan{
			Config: f.cfg, tenant: tenant, wanted: wanted, running: running, now: now, from: now.Add(-window).UnixMilli(),
			own: map[int64]bool{}, suspects: map[string][]int64{},
		}
		names, err := s.run(ctx, byWindow[window])
		if err != nil {
			f.cfg.Log.Debug("failed to search for doubled metrics", "tenant", tenant, "err", err)
			break
		}
		found = append(found, names...)
	}
	slices.Sort(found)
	return slices.Clone(found[:min(len(found), MaxMetrics+1)])
}

// A scan searches one time range.
type scan struct {
	Config
	tenant  string
	wanted  map[string]schedule
	running resultTimes
	now     time.Time
	from    int64

	own      map[int64]bool     // timestamps of muster's results
	suspects map[string][]int64 // by metric, the last timestamps of one series that are not in own
}

func (s *scan) run(ctx context.Context, names []string) (found []string, _ error) {
	if err := s.readCheckpoints(ctx); err != nil {
		return nil, err
	}
	slices.Sort(names)
	for batch := range slices.Chunk(names, namesPerRead) {
		if err := s.readMetrics(ctx, batch); err != nil {
			return nil, err
		}
	}
	if len(s.suspects) == 0 {
		return nil, nil
	}
	if err := s.readCheckpoints(ctx); err != nil { // a group that catches up has finished more evaluations by now
		return nil, err
	}
	for name, times := range s.suspects {
		if !slices.ContainsFunc(times, func(t int64) bool { return s.own[t] }) {
			found = append(found, state.Truncate(name, maxNameBytes))
		}
	}
	return found, nil
}

func (s *scan) read(ctx context.Context, names []string, visit func(storage.Series) error) error {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = regexp.QuoteMeta(name)
	}
	matcher, err := labels.NewMatcher(labels.MatchRegexp, model.MetricNameLabel, strings.Join(quoted, "|"))
	if err != nil {
		return err
	}
	return s.Select(ctx, s.tenant, s.from, s.Now().Add(margin).UnixMilli(), visit, matcher)
}

// readCheckpoints covers all results in the range, because a checkpoint is never older than its results.
func (s *scan) readCheckpoints(ctx context.Context) error {
	return s.read(ctx, []string{ruler.CheckpointMetric, ruler.PartialCheckpointMetric}, func(series storage.Series) error {
		err := s.eachSample(series, func(_ int64, seconds float64) {
			if !math.IsNaN(seconds) && len(s.own) <= maxCheckpoints {
				s.own[int64(math.Round(seconds*1000))] = true
			}
		})
		if len(s.own) > maxCheckpoints {
			return errManyCheckpoints
		}
		return err
	})
}

// readMetrics skips the rest of a large metric by starting again with the metrics that it has not seen.
func (s *scan) readMetrics(ctx context.Context, names []string) error {
	for len(names) > 0 {
		seen := map[string]int{}
		err := s.read(ctx, names, func(series storage.Series) error {
			name := strings.Clone(series.Labels().Get(model.MetricNameLabel))
			seen[name]++
			if seen[name] > maxSeriesPerMetric {
				return errManySeries
			}
			return s.inspect(name, series)
		})
		if !errors.Is(err, errManySeries) {
			return err
		}
		names = slices.DeleteFunc(names, func(name string) bool { return seen[name] > 0 })
	}
	return nil
}

// inspect suspects a series that has current samples at other times than muster's results.
func (s *scan) inspect(name string, series storage.Series) error {
	if s.suspects[name] != nil {
		return nil
	}
	needed := 1
	if _, found := s.running[name]; found {
		needed = 2 // a change of the group can leave one evaluation without a checkpoint
	}
	var times []int64
	err := s.eachSample(series, func(t int64, v float64) {
		switch {
		case s.own[t] || s.running.has(name, t):
		case value.IsStaleNaN(v):
			times = nil
		case len(times) == needed:
			times = append(times[1:], t)
		default:
			times = append(times, t)
		}
	})
	if len(times) == needed && s.now.Sub(time.UnixMilli(times[needed-1])) <= s.wanted[name].newest {
		s.suspects[name] = times
	}
	return err
}

// eachSample visits the samples from the start of the range. A histogram is represented by its sum.
func (s *scan) eachSample(series storage.Series, visit func(t int64, v float64)) error {
	it := series.Iterator(nil)
	for kind := it.Seek(s.from); kind != chunkenc.ValNone; kind = it.Next() {
		if kind == chunkenc.ValFloat {
			visit(it.At())
		} else {
			t, h := it.AtFloatHistogram(nil)
			visit(t, h.Sum)
		}
	}
	return it.Err()
}
