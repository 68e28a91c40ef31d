package tsdb

import (
	"errors"
	"strings"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// A series may have a start timestamp. If the series has no sample since that time, a zero sample
// is stored at the start timestamp, like Prometheus' created-timestamp-zero-ingestion, so that the
// first value of a counter counts as an increase. The zero is appended and committed together with
// the first sample, and never changes that sample's outcome.
//
// A zero is appended out of order only if its sample is. In that case the sample is always read
// back, and the zero is stored only if the series has no other sample between the two.

// appendWithStart appends the samples of a series with a start timestamp.
func (p *pass) appendWithStart(share Share, ref storage.SeriesRef, start int64) storage.SeriesRef {
	if p.i == len(p.out) {
		return ref
	}
	if t, v, ok := share.Sample(); ok {
		return p.floats(share, p.appendAfterZero(ref, start, t, sampleValue{v: v}))
	}
	t, h, fh, ok := share.Histogram()
	switch {
	case !ok:
		return ref
	case h == nil && fh == nil:
		p.out[p.i] = BadHistogram
		p.i++
	default:
		ref = p.appendAfterZero(ref, start, t, sampleValue{h: h, fh: fh})
	}
	return p.histograms(share, ref)
}

// appendAfterZero appends the start-timestamp zero and the series' first sample. If the sample is
// deferred, the zero is deferred with it.
func (p *pass) appendAfterZero(ref storage.SeriesRef, start, t int64, first sampleValue) storage.SeriesRef {
	zero, ok := first.zero()
	if !ok {
		ref = p.sample(ref, t, first)
		p.i++
		return ref
	}
	opts, late, refused := p.opts, len(p.scratch.waiting), len(p.scratch.rejected)
	p.opts.RejectOutOfOrder = true
	ref = p.sample(p.appendZero(ref, start, zero), t, first)
	p.opts = opts
	for _, deferred := range [][]deferredSample{p.scratch.waiting[late:], p.scratch.rejected[refused:]} {
		for k := range deferred {
			deferred[k].start = start
		}
	}
	p.i++
	return ref
}

// appendZero appends a zero sample at the start timestamp, unless it would be out of order. It
// returns the series reference.
func (p *pass) appendZero(ref storage.SeriesRef, start int64, zero sampleValue) storage.SeriesRef {
	held := p.scratch.seen.find(ref)
	if held != nil && (start <= held.t || held.bits == staleBits) {
		return ref
	}
	got, err := p.appendSample(ref, start, zero)
	switch {
	case err == nil:
	case errors.Is(err, errSeriesLimit):
		return 0
	case ref != 0 && errors.Is(err, promtsdb.ErrInvalidSample): // the head has garbage-collected the series
		return p.appendZero(p.lookUp(), start, zero)
	case ref != 0:
		return ref
	default:
		// The failed append may have created the series. Look it up, so that its first sample is
		// not refused by the series limit.
		if ref = p.lookUp(); ref != 0 {
			p.newSeries++
		}
		return ref
	}
	p.engine.commits.pending.include(start)
	p.engine.zeroSamples++
	if got != ref {
		held = p.scratch.seen.find(got)
	}
	if held != nil {
		held.t, held.bits = start, zero.bits()
	} else {
		p.scratch.seen.put(got, start, zero.bits())
	}
	return got
}

// appendZero appends a zero sample at the start timestamp of a deferred sample's series. The before
// argument is the previous sample given to the appender, or nil.
func (s *deferredSample) appendZero(e *engine, app storage.AppenderV2, before *deferredSample) {
	if s.start == 0 || before != nil && before.t >= s.start && before.compareSeries(s) == 0 {
		return
	}
	zero, some := s.zero()
	ls, ok := keepLabels(strings.Clone(s.labels))
	if !some || !ok {
		return
	}
	if _, err := app.Append(0, ls, 0, s.start, zero.v, zero.h, zero.fh, storage.AOptions{RejectOutOfOrder: !s.startIsNew}); err == nil {
		e.commits.pending.include(s.start)
		e.zeroSamples++
	}
}

// beginReadBack resets a sample's lookup results before it is compared with the stored samples. The
// argument holds the older deferred samples of the same series.
func (s *deferredSample) beginReadBack(before []deferredSample) {
	s.held, s.differs = false, false
	s.startIsNew = s.start != 0 && (len(before) == 0 || before[len(before)-1].t < s.start)
}

// checkStart uses an iterator over the stored samples to determine whether an out-of-order sample
// is the first since its series' start timestamp.
func (s *deferredSample) checkStart(it *cursor) {
	if s.startIsNew && it.advance(s.start) != chunkenc.ValNone {
		s.startIsNew = it.AtT() >= s.t
	}
}

// zero returns the zero value for a series' start timestamp, with the same type and schema as its
// first sample so that both fit in one chunk. ok is false for stale markers and for gauge
// histograms, which do not start at zero.
func (a sampleValue) zero() (zero sampleValue, ok bool) {
	switch {
	case a.stale():
		return zero, false
	case a.h != nil:
		zero.h = &histogram.Histogram{
			CounterResetHint: histogram.CounterReset, Schema: a.h.Schema, ZeroThreshold: a.h.ZeroThreshold, CustomValues: a.h.CustomValues,
		}
		return zero, a.h.CounterResetHint != histogram.GaugeType
	case a.fh != nil:
		zero.fh = &histogram.FloatHistogram{
			CounterResetHint: histogram.CounterReset, Schema: a.fh.Schema, ZeroThreshold: a.fh.ZeroThreshold, CustomValues: a.fh.CustomValues,
		}
		return zero, a.fh.CounterResetHint != histogram.GaugeType
	default:
		return zero, true
	}
}

// isZero reports whether a value is zero, and thus may be a synthetic start-timestamp sample.
func (a sampleValue) isZero() bool {
	switch {
	case a.h != nil:
		return a.h.Count == 0 && a.h.Sum == 0
	case a.fh != nil:
		return a.fh.Count == 0 && a.fh.Sum == 0
	default:
		return a.v == 0
	}
}
