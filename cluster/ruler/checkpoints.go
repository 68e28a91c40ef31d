package ruler

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
)

const (
	// CheckpointMetric has a sample at the time of each finished evaluation of a group. Its value is the timestamp of
	// the evaluation's results, in seconds.
	CheckpointMetric = "muster_rule_group_evaluated"
	// PartialCheckpointMetric has such a sample for each evaluation at which some recording rules had to wait.
	PartialCheckpointMetric = "muster_rule_group_partly_evaluated"
)

// MaxCheckpointAge is the longest outage after which a group continues, instead of starting anew.
const MaxCheckpointAge = 25 * time.Hour

func (k Key) checkpointLabels(metric string) labels.Labels {
	return labels.FromStrings(model.MetricNameLabel, metric, "group", k.Group, "namespace", k.Namespace)
}

func (w *worker) checkpoint(s step, which scope) *write {
	metric := CheckpointMetric
	if which == urgentRules {
		metric = PartialCheckpointMetric
	}
	sample := promql.Sample{Metric: w.key.checkpointLabels(metric), T: s.at.UnixMilli(), F: float64(s.sampleTime.UnixMilli()) / 1000}
	return &write{step: s, samples: promql.Vector{sample}, isCheckpoint: true}
}

// A history holds a group's recent evaluations, oldest first.
type history struct {
	steps []step
	// complete counts the first steps, which the deferrable rules have finished too.
	complete int
}

// readHistory returns the evaluations of more than an hour.
func (w *worker) readHistory(ctx context.Context, began time.Time) (history, error) {
	recent, err := w.readCheckpoints(ctx, began.Add(-MaxCatchUp))
	if err != nil {
		return history{}, err
	}
	keepsFiring := slices.ContainsFunc(w.group.rules, func(r *rule) bool { return r.spec.KeepFiringFor > 0 })
	if recent.complete == 0 || keepsFiring {
		all, _ := w.readCheckpoints(ctx, began.Add(-MaxCheckpointAge)) // unavailable old samples must not stop the group
		if len(all.steps) >= len(recent.steps) {
			return all, nil
		}
	}
	return recent, nil
}

func (w *worker) readCheckpoints(ctx context.Context, from time.Time) (h history, err error) {
	samples := map[string]promql.Vector{}
	visit := func(series storage.Series) error {
		metric := strings.Clone(series.Labels().Get(model.MetricNameLabel))
		if !labels.Equal(series.Labels(), w.key.checkpointLabels(metric)) {
			return nil
		}
		samples[metric] = nil
		return eachSample(series, func(s promql.Sample) { samples[metric] = append(samples[metric], s) })
	}
	err = w.cfg.Reader.Select(ctx, w.key.Tenant, from.Add(-w.group.Interval()).UnixMilli(), w.cfg.Now().Add(maxSleep).UnixMilli(), visit,
		oneOf(model.MetricNameLabel, CheckpointMetric, PartialCheckpointMetric), oneOf("group", w.key.Group), oneOf("namespace", w.key.Namespace))
	var newest int64
	for _, s := range samples[CheckpointMetric] {
		newest = s.T
		if isStale(s) { // the group was deleted
			h.steps = nil
		} else {
			h.steps = append(h.steps, stepOf(s))
		}
	}
	h.complete = len(h.steps)
	for _, s := range samples[PartialCheckpointMetric] {
		if s.T > newest && !isStale(s) {
			h.steps = append(h.steps, stepOf(s))
		}
	}
	return h, err
}

func stepOf(checkpoint promql.Sample) step {
	return step{time.UnixMilli(checkpoint.T).UTC(), time.UnixMilli(int64(math.Round(checkpoint.F * 1000))).UTC()}
}
