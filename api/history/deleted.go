package history

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// appendKept appends chunks with the samples of c outside the given times.
func appendKept(out []Chunk, c Chunk, times tombstones.Intervals) ([]Chunk, error) {
	data, err := chunkenc.FromData(c.Encoding, c.Data)
	if err != nil {
		return nil, err
	}
	kept, err := deleted.AppendKept(nil, chunks.Meta{MinTime: c.MinTime, MaxTime: c.MaxTime, Chunk: data}, times)
	for _, m := range kept {
		out = append(out, Chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), m.Chunk.Bytes()})
	}
	return out, err
}

// deletionsIn returns the records that the request must apply to blocks with the given time range.
func (r request) deletionsIn(mint, maxt int64) deleted.Set {
	isListed := r.span != coverage.Always // only a listing reopens an erasure for a new block
	isErased := func(record deleted.Record) bool { return record.ErasedInBucket && isListed }
	return r.Deleted.Overlapping(mint, maxt).ForTimes(r.period.Begin, r.period.End, isErased)
}

// certain returns the matchers whose result does not depend on a guess of the written names.
func (r request) certain(ms []*labels.Matcher) []*labels.Matcher {
	if r.form.IsExact() {
		return ms
	}
	return slices.DeleteFunc(slices.Clone(ms), func(m *labels.Matcher) bool { return r.Tenant.mayBeRenamed(m.Name) })
}

// hiddenTimes returns the times at which a series of a block is deleted under any labels that it may have been
// written with. The guess is not used, because the deletion itself changes it.
func (r request) hiddenTimes(records deleted.Set, stored labels.Labels) (times tombstones.Intervals) {
	if len(records) == 0 {
		return nil
	}
	for _, ls := range r.Tenant.added().Candidates(stored, r.form) {
		for _, one := range records.Times(ls) {
			times = times.Add(one)
		}
	}
	return times
}

// withoutTimes returns the chunks that remain in the request's period without the deleted times.
func (r request) withoutTimes(all []Chunk, times tombstones.Intervals) (kept []Chunk, err error) {
	for i := 0; i < len(all) && err == nil; i++ {
		kept, err = appendKept(kept, all[i], times)
	}
	return slices.DeleteFunc(kept, func(c Chunk) bool { return c.MaxTime < r.period.Begin || r.period.End < c.MinTime }), err
}

// eachPartlyDeleted calls take without chunks for the series that have deleted times, but also other samples. Only
// their chunks show that.
func (r request) eachPartlyDeleted(ctx context.Context, inBlock []*labels.Matcher, take func(labels.Labels, []Chunk) error) error {
	for _, record := range r.Deleted.For(r.certain(r.Matchers)) {
		if record.MinTime <= r.period.Begin && r.period.End <= record.MaxTime {
			continue
		}
		one := r
		one.Matchers = slices.Concat(r.Matchers, r.certain(record.Matchers))
		if err := one.eachSeries(ctx, inBlock, false, func(ls labels.Labels, _ []Chunk) error { return take(ls, nil) }); err != nil {
			return err
		}
	}
	return nil
}

// selectsDeleted reports whether the request may select a series that has deleted times.
func (r request) selectsDeleted(ctx context.Context) (bool, error) {
	for _, record := range r.Deleted.For(r.certain(r.Matchers)) {
		one := r
		one.Matchers = slices.DeleteFunc(slices.Concat(r.Matchers, record.Matchers), func(m *labels.Matcher) bool { return r.Tenant.mayBeRenamed(m.Name) })
		if names, err := one.list(ctx, model.MetricNameLabel); err != nil || len(names) > 0 {
			return true, err
		}
	}
	return false, nil
}
