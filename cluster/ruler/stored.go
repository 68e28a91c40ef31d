package ruler

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// reuseStored gives samples the values that are already stored for them. A second value could tie the replicas' vote.
func (w *worker) reuseStored(ctx context.Context, samples promql.Vector, at int64) error {
	if len(samples) == 0 {
		return nil
	}
	var stored map[uint64]promql.Sample
	err := w.persist(ctx, func(ctx context.Context) (err error) {
		stored, err = w.readStored(ctx, samples, at, at)
		return w.onlyUnavailable(err)
	})
	if err != nil {
		return err
	}
	for _, queued := range w.outbox.unwritten() {
		if queued[0].T == at {
			for _, s := range queued {
				stored[s.Metric.Hash()] = s
			}
		}
	}
	for i := range samples {
		if s, found := stored[samples[i].Metric.Hash()]; found {
			samples[i].F, samples[i].H = s.F, s.H
		}
	}
	return nil
}

// readStored returns the last stored value in a time range for the series of the given samples, by their hash.
func (w *worker) readStored(ctx context.Context, of promql.Vector, mint, maxt int64) (map[uint64]promql.Sample, error) {
	names, wanted := map[string]bool{}, map[uint64]bool{}
	for _, s := range of {
		names[s.Metric.Get(model.MetricNameLabel)] = true
		wanted[s.Metric.Hash()] = true
	}
	stored := map[uint64]promql.Sample{}
	err := w.cfg.Reader.Select(ctx, w.key.Tenant, mint, maxt, func(series storage.Series) error {
		hash := series.Labels().Hash()
		if !wanted[hash] {
			return nil
		}
		return eachSample(series, func(s promql.Sample) {
			if mint <= s.T && s.T <= maxt {
				stored[hash] = s
			}
		})
	}, oneOf(model.MetricNameLabel, slices.Collect(maps.Keys(names))...))
	return stored, err
}

// oneOf returns a matcher for the given values, of which there must be at least one.
func oneOf(name string, values ...string) *labels.Matcher {
	if len(values) == 1 {
		return labels.MustNewMatcher(labels.MatchEqual, name, values[0])
	}
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = regexp.QuoteMeta(strings.ToValidUTF8(v, ""))
	}
	return labels.MustNewMatcher(labels.MatchRegexp, name, strings.Join(quoted, "|"))
}

// eachSample visits the samples of a series, without their labels.
func eachSample(series storage.Series, visit func(promql.Sample)) error {
	it := series.Iterator(nil)
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		var s promql.Sample
		if kind == chunkenc.ValFloat {
			s.T, s.F = it.At()
		} else {
			s.T, s.H = it.AtFloatHistogram(nil)
		}
		visit(s)
	}
	return it.Err()
}
