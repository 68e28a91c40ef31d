package tsdb

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// staleBits is the bit pattern of a float stale marker. In a histogram series, the TSDB's commit
// converts the marker to a histogram and moves it after the appender's other samples. Either the
// marker or the samples that follow it are then dropped as too old. Samples that follow a stale
// marker are therefore deferred until the marker is committed.
const staleBits = value.StaleNaN

// appendShare appends the samples of a share and sets the outcome of each, in four steps. In-order
// samples need only the first step.
//
//  1. One appender appends the share by series reference, without allocating.
//  2. Samples that follow a sample of the same series with an equal or later timestamp are
//     appended next, because an appender checks samples only against committed data.
//  3. Refused samples are read back, because they may already be stored.
//  4. Refused samples that are not stored are appended out of order, or are returned if they
//     must wait for a compaction of the out-of-order head.
func (e *engine) appendShare(ctx context.Context, share Share, repeat, replicated bool, out []Outcome) (late lateSamples, err error) {
	s := takeScratch()
	defer s.release()
	if err := e.appendFirst(ctx, s, share, repeat, replicated, out); err != nil {
		return late, err
	}
	refused := s.rejected
	if len(s.waiting) > 0 {
		sortDeferred(s.waiting)
		more, err := e.appendSorted(ctx, s.waiting, repeat || e.ooo.rejects(), out)
		if err != nil {
			failAll(refused, out)
			return late, err
		}
		refused = append(refused, more...)
	}
	if len(refused) == 0 {
		return late, nil
	}
	sortDeferred(refused)
	return e.appendRefused(ctx, refused, repeat, out)
}

// appendRefused reads back sorted samples that the TSDB refused, and appends the missing samples
// out of order (steps 3 and 4 of appendShare).
func (e *engine) appendRefused(ctx context.Context, refused []deferredSample, repeat bool, out []Outcome) (late lateSamples, err error) {
	absent, err := e.readBack(ctx, refused, repeat, out)
	if err != nil {
		failAll(refused, out)
		return late, err
	}
	if len(absent) > 0 && e.ooo.cutRuns() {
		failAll(absent, out) // the samples count as failed until the caller appends them
		return lateSamples{slices.Clone(absent), e.ooo.cutDone}, nil
	}
	return late, e.appendAbsent(ctx, absent, out)
}

// appendFirst appends the in-order samples of a share (step 1 of appendShare). It sets their
// outcomes in out and collects the remaining samples in s.
func (e *engine) appendFirst(ctx context.Context, s *scratch, share Share, repeat, replicated bool, out []Outcome) error {
	p := pass{engine: e, app: e.db.AppenderV2(ctx), known: &e.refs, scratch: s, out: out, replicated: replicated}
	p.fetched, p.deleted = e.archive.fetched.load(), newDeletedFilter(e)
	p.refs, _ = p.app.(storage.GetRef)
	e.refs.bound(e.db.Head().NumSeries())
	p.opts.RejectOutOfOrder = repeat || e.ooo.rejects()
	s.seen.reset(len(out))
	e.lookUpRefs(s, share)
	share.Reset()
	var err error
	for k := 0; err == nil && share.Next() && k < len(s.ids); k++ {
		p.appendSeries(share, s.ids[k], s.refs[k])
		if e.growth.buckets >= commitBuckets {
			err = p.commitPart(ctx)
		}
	}
	setAll(out[p.i:], Failed)
	e.newSeries = p.newSeries
	if err == nil {
		err = e.commit(p.app)
	}
	if err != nil {
		for i, o := range out {
			if o == Stored {
				out[i] = Failed
			}
		}
		failAll(s.waiting, out)
		failAll(s.rejected, out)
		return err
	}
	p.deferWaiting()
	return nil
}

// commitPart commits the samples so far, and starts a new appender if that succeeds.
func (p *pass) commitPart(ctx context.Context) error {
	if err := p.engine.commit(p.app); err != nil {
		return err
	}
	p.app = p.engine.db.AppenderV2(ctx)
	p.refs, _ = p.app.(storage.GetRef)
	return nil
}

// lookUpRefs looks up the cached references of all series in the share in one loop, so that the CPU
// can overlap the cache misses.
func (e *engine) lookUpRefs(s *scratch, share Share) {
	s.ids = s.ids[:0]
	share.Reset()
	for share.Next() {
		s.ids = append(s.ids, e.refs.id(share.Hash(), share.Labels()))
	}
	s.refs = e.refs.findAll(s.ids, s.refs[:0])
}

// pass holds the state of one appender while it appends a share.
type pass struct {
	engine  *engine
	app     storage.AppenderV2
	refs    storage.GetRef
	known   *refTable
	opts    storage.AOptions
	scratch *scratch
	fetched newestSamples
	deleted deletedFilter
	out     []Outcome
	i       int // index of the next sample in the share

	raw  []byte // encoded labels of the current series
	hash uint64

	refusal Outcome // result of the last check of the quota

	replicated bool // whether another replica has stored the share
	newSeries  int  // number of series created so far
}

// appendSeries appends the samples of the share's current series. found is the cached series
// reference, or 0 if none is cached.
func (p *pass) appendSeries(share Share, id seriesID, found storage.SeriesRef) {
	p.raw, p.hash = share.Labels(), share.Hash()
	ref := found
	if ref == 0 {
		ref = p.lookUp()
	}
	if ref != 0 && p.engine.counter.isUncounted(ref) && !p.recount(share, ref) {
		return
	}
	first := p.i
	if start := share.Start(); start != 0 && !p.deleted.discards(p.raw, start) {
		ref = p.appendWithStart(share, ref, start)
	} else {
		ref = p.floats(share, ref)
	}
	if p.i == first {
		ref = p.histograms(share, ref)
	}
	if ref != found && ref != 0 {
		p.known.put(id, ref)
	}
}

// floats appends the float samples of the share's current series.
func (p *pass) floats(share Share, ref storage.SeriesRef) storage.SeriesRef {
	for p.i < len(p.out) {
		t, v, ok := share.Sample()
		if !ok {
			break
		}
		ref = p.sample(ref, t, sampleValue{v: v})
		p.i++
	}
	return ref
}

// histograms appends the histograms of the share's current series.
func (p *pass) histograms(share Share, ref storage.SeriesRef) storage.SeriesRef {
	for p.i < len(p.out) {
		t, h, fh, ok := share.Histogram()
		if !ok {
			break
		}
		if h == nil && fh == nil {
			p.out[p.i] = BadHistogram
		} else {
			ref = p.sample(ref, t, sampleValue{h: h, fh: fh})
		}
		p.i++
	}
	return ref
}

// lookUp returns the TSDB's reference for a series that is not in the reference cache, or 0 if the
// series is new.
func (p *pass) lookUp() storage.SeriesRef {
	ls := viewLabels(p.raw)
	ref, _ := p.refs.GetRef(ls, p.hash)
	if ref != 0 {
		return ref
	}
	// The series is new, or the sender's label hash is wrong. Retry with a locally computed hash, or a
	// known series' earlier samples in this appender would be overlooked.
	if own := ls.Hash(); own != p.hash {
		p.hash = own
		ref, _ = p.refs.GetRef(ls, own)
	}
	return ref
}

// sample appends or defers one sample. It returns the series reference, which may have changed.
func (p *pass) sample(ref storage.SeriesRef, t int64, v sampleValue) storage.SeriesRef {
	if p.deleted.discards(p.raw, t) {
		p.out[p.i] = Stored
		return ref
	}
	bits := v.bits()
	held := p.scratch.seen.find(ref)
	if t <= p.fetched.maxt && (held == nil || held.t < t) && p.deferFetched(ref, t, v) {
		return ref
	}
	if held != nil && (t <= held.t || held.bits == staleBits) {
		if t == held.t && bits == held.bits && bits != histogramBits {
			p.out[p.i] = Stored // this duplicate's outcome becomes Failed if the commit fails
			return ref
		}
		p.scratch.waiting = append(p.scratch.waiting, p.deferSample(ref, t, v))
		return ref
	}
	got, err := p.appendSample(ref, t, v)
	if ref != 0 && errors.Is(err, promtsdb.ErrInvalidSample) {
		// The series has been removed from the head since its reference was cached. An earlier
		// entry of this share may have recreated it.
		return p.sample(p.lookUp(), t, v)
	}
	if errors.Is(err, errSeriesLimit) {
		p.out[p.i] = p.refusal // samples over the series limit cause no allocation
		return ref
	}
	if err != nil {
		deferred := p.deferSample(ref, t, v)
		p.out[p.i] = deferred.classify(err)
		if p.out[p.i] == Failed && deferred.refusedBy(err) {
			p.scratch.rejected = append(p.scratch.rejected, deferred)
		}
		return ref
	}
	p.engine.commits.pending.include(t)
	if got != ref {
		held = p.scratch.seen.find(got)
	}
	p.out[p.i] = Stored
	if held != nil {
		held.t, held.bits = t, bits
	} else {
		p.scratch.seen.put(got, t, bits)
	}
	return got
}

// appendSample appends a sample by reference, or with a copy of its labels if the series is new. It
// returns ErrInvalidSample if the TSDB has removed the series or the labels are invalid,
// errSeriesLimit if the tenant has reached its series limit, and the errors of checkGrowth.
func (p *pass) appendSample(ref storage.SeriesRef, t int64, v sampleValue) (storage.SeriesRef, error) {
	if ref != 0 && v.h == nil && v.fh == nil {
		return p.app.Append(ref, labels.EmptyLabels(), 0, t, v.v, nil, nil, p.opts)
	}
	return p.appendGrowing(ref, t, v)
}

// appendGrowing is the part of appendSample for new series and histograms, which can enlarge the head.
func (p *pass) appendGrowing(ref storage.SeriesRef, t int64, v sampleValue) (storage.SeriesRef, error) {
	buckets := v.buckets()
	if ref != 0 {
		if buckets > 0 && !p.engine.mayGrow() {
			p.engine.growth.refuse(viewLabels(p.raw), v)
			return 0, errThrottled
		}
		p.engine.growth.count(buckets)
		return p.app.Append(ref, labels.EmptyLabels(), 0, t, v.v, v.h, v.fh, p.opts)
	}
	if p.overQuota(false) {
		return 0, errSeriesLimit
	}
	ls, ok := keepLabels(string(p.raw))
	if !ok {
		return 0, promtsdb.ErrInvalidSample
	}
	if err := p.checkGrowth(ls, t, v); err != nil {
		return 0, err
	}
	p.engine.growth.count(buckets)
	ref, err := p.app.Append(0, ls, 0, t, v.v, v.h, v.fh, p.opts)
	if ref != 0 {
		p.newSeries++
		p.engine.growth.addBounds(v)
	}
	return ref, err
}

func (p *pass) deferSample(ref storage.SeriesRef, t int64, v sampleValue) deferredSample {
	return deferredSample{labels: viewBytes(p.raw), hash: p.hash, ref: ref, i: p.i, t: t, sampleValue: v, isNew: ref == 0, replicated: p.replicated}
}

// classify maps a sample's append error to an outcome, and records why the TSDB refused it.
func (s *deferredSample) classify(err error) Outcome {
	switch {
	case errors.Is(err, promtsdb.ErrInvalidSample):
		return BadLabels
	case (s.h != nil || s.fh != nil) && invalidHistogram(err):
		return BadHistogram
	case errors.Is(err, storage.ErrDuplicateSampleForTimestamp):
		s.newest = true
	case errors.Is(err, storage.ErrTooOldSample):
		s.tooOld = true
	}
	return Failed
}

func invalidHistogram(err error) bool {
	var invalid histogram.Error
	return errors.As(err, &invalid)
}

// refusedBy reports whether the TSDB refused the sample because of its timestamp, in which case the
// sample may already be stored.
func (s *deferredSample) refusedBy(err error) bool {
	return s.newest || s.tooOld || errors.Is(err, storage.ErrOutOfOrderSample) || errors.Is(err, storage.ErrOutOfBounds)
}

// commit writes the samples of app to the WAL and makes them readable. They survive a process
// crash, but not a power failure before the next fsync.
//
// After an error, none of the samples count as stored and the engine refuses further appends: the
// WAL may end in a partial record, and the next replay would discard everything after that record.
func (e *engine) commit(app storage.AppenderV2) error {
	e.events.unlogged.Store(false)
	e.unsynced.Store(true)
	e.unmapped.Store(true)
	err := app.Commit()
	e.commits.publish()
	if e.ooo.open.Load() {
		e.growth.addLate(e.late.update())
	}
	e.growth.histograms, e.growth.buckets = 0, 0
	if err == nil && e.events.unlogged.Load() {
		err = errUnlogged
	}
	if err != nil {
		e.torn = true
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

var errUnlogged = errors.New("out-of-order samples were not written to the write-behind log")
