package tsdb

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// staleBits are the bits of a float stale marker. In a histogram series the TSDB's commit
// turns the marker into a histogram and moves it behind the other samples of its appender.
// Then either the marker or the samples after it are dropped as too old. So samples that
// follow a stale marker wait until it is committed.
const staleBits = value.StaleNaN

// appendShare writes the samples of a share and sets the outcome of each, in four steps. Samples
// in order need only the first.
//
//  1. One appender takes the share, by reference and without allocation.
//  2. Samples that follow a newer or equal one of their series in the share come next: an
//     appender compares samples only with what is committed.
//  3. Refused samples are read back, because they may be held already.
//  4. Those that are not held are appended out of order, or returned if they have to wait for
//     a cut.
func (e *engine) appendShare(ctx context.Context, share Share, repeat, replicated bool, out []Outcome) (late lateSamples, err error) {
	s := takeScratch()
	defer s.release()
	if err := e.appendFirst(ctx, s, share, repeat, replicated, out); err != nil {
		return late, err
	}
	refused := s.notTaken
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

// appendRefused is steps 3 and 4, for sorted samples.
func (e *engine) appendRefused(ctx context.Context, refused []deferredSample, repeat bool, out []Outcome) (late lateSamples, err error) {
	absent, err := e.readBack(ctx, refused, repeat, out)
	if err != nil {
		failAll(refused, out)
		return late, err
	}
	if len(absent) > 0 && e.ooo.cutRuns() {
		failAll(absent, out) // until they are appended
		return lateSamples{absent, e.ooo.cutDone}, nil
	}
	return late, e.appendAbsent(ctx, absent, out)
}

// appendFirst is step 1. It sets outcomes in out, and leaves samples for the other steps in
// s.
func (e *engine) appendFirst(ctx context.Context, s *scratch, share Share, repeat, replicated bool, out []Outcome) error {
	p := pass{engine: e, app: e.db.AppenderV2(ctx), known: &e.refs, scratch: s, out: out, replicated: replicated}
	p.fetched = e.archive.fetched.load()
	p.refs, _ = p.app.(storage.GetRef)
	e.refs.bound(e.db.Head().NumSeries())
	p.opts.RejectOutOfOrder = repeat || e.ooo.rejects()
	s.seen.reset(len(out))
	e.lookUpRefs(s, share)
	share.Reset()
	for k := 0; share.Next() && k < len(s.ids); k++ {
		p.appendSeries(share, s.ids[k], s.refs[k])
	}
	setAll(out[p.i:], Failed)
	e.newSeries = p.newSeries
	err := e.commit(p.app)
	if err != nil {
		for i, o := range out {
			if o == Stored {
				out[i] = Failed
			}
		}
		failAll(s.waiting, out)
		failAll(s.notTaken, out)
	}
	return err
}

// lookUpRefs looks up the references of the share's known series in one loop, so that the
// processor waits for several cache misses at once.
func (e *engine) lookUpRefs(s *scratch, share Share) {
	s.ids = s.ids[:0]
	share.Reset()
	for share.Next() {
		s.ids = append(s.ids, e.refs.id(share.Hash(), share.Labels()))
	}
	s.refs = e.refs.findAll(s.ids, s.refs[:0])
}

// pass is the state of one appender while it takes a share.
type pass struct {
	engine  *engine
	app     storage.AppenderV2
	refs    storage.GetRef
	known   *refTable
	opts    storage.AOptions
	scratch *scratch
	fetched newestSamples
	out     []Outcome
	i       int // the next sample's number

	raw  []byte // the labels of the current series
	hash uint64
	kept string // a copy of raw, made once where one is needed

	replicated bool // another replica holds the share
	newSeries  int  // new series so far
	quotaKnown bool // quota is set; it holds for the whole share
	quota      Quota
}

// appendSeries appends the samples of the share's current series. found is its reference; 0 if it
// is not remembered.
func (p *pass) appendSeries(share Share, id seriesID, found storage.SeriesRef) {
	p.raw, p.hash, p.kept = share.Labels(), share.Hash(), ""
	ref := found
	if ref == 0 {
		ref = p.lookUp()
	}
	if ref != 0 && p.engine.counter.isUncounted(ref) && !p.recount(share, ref) {
		return
	}
	first := p.i
	if start := share.Start(); start != 0 {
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

// lookUp asks the TSDB for a series that is not remembered; 0: it is new.
func (p *pass) lookUp() storage.SeriesRef {
	ls := viewLabels(p.raw)
	ref, _ := p.refs.GetRef(ls, p.hash)
	if ref != 0 {
		return ref
	}
	// Either the series is new or the hash is wrong. A wrong one would hide that this
	// appender has samples of the series already.
	if own := ls.Hash(); own != p.hash {
		p.hash = own
		ref, _ = p.refs.GetRef(ls, own)
	}
	return ref
}

// sample appends one sample or defers it. It returns the reference of the series, which may
// have changed.
func (p *pass) sample(ref storage.SeriesRef, t int64, v sampleValue) storage.SeriesRef {
	bits := v.bits()
	held := p.scratch.seen.find(ref)
	if t <= p.fetched.maxt && (held == nil || held.t < t) && p.deferFetched(ref, t, v) {
		return ref
	}
	if held != nil && (t <= held.t || held.bits == staleBits) {
		if t == held.t && bits == held.bits && bits != histogramBits {
			p.out[p.i] = Stored // if the commit succeeds, as for all that are marked so
			return ref
		}
		p.scratch.waiting = append(p.scratch.waiting, p.deferSample(ref, t, v))
		return ref
	}
	got, err := p.appendSample(ref, t, v)
	if ref != 0 && errors.Is(err, promtsdb.ErrInvalidSample) {
		// The series was removed since, and an earlier entry of this share may have created
		// it again.
		return p.sample(p.lookUp(), t, v)
	}
	if errors.Is(err, errSeriesLimit) {
		p.out[p.i] = SeriesLimit // nothing is copied or allocated for it
		return ref
	}
	if err != nil {
		deferred := p.deferSample(ref, t, v)
		p.out[p.i] = deferred.judge(err)
		if p.out[p.i] == Failed && deferred.refusedBy(err) {
			p.scratch.notTaken = append(p.scratch.notTaken, deferred)
		}
		return ref
	}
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

// appendSample appends a sample by reference, or with a copy of its labels if the series is new.
// The error is ErrInvalidSample if the TSDB has removed the series meanwhile or its labels
// are not valid, and errSeriesLimit if the tenant may have no new one.
func (p *pass) appendSample(ref storage.SeriesRef, t int64, v sampleValue) (storage.SeriesRef, error) {
	if ref != 0 {
		return p.app.Append(ref, labels.EmptyLabels(), 0, t, v.v, v.h, v.fh, p.opts)
	}
	if p.overQuota() {
		return 0, errSeriesLimit
	}
	ls, ok := keepLabels(p.keep())
	if !ok {
		return 0, promtsdb.ErrInvalidSample
	}
	ref, err := p.app.Append(0, ls, 0, t, v.v, v.h, v.fh, p.opts)
	if ref != 0 {
		p.newSeries++
	}
	return ref, err
}

func (p *pass) keep() string {
	if p.kept == "" {
		p.kept = string(p.raw)
	}
	return p.kept
}

func (p *pass) deferSample(ref storage.SeriesRef, t int64, v sampleValue) deferredSample {
	return deferredSample{labels: p.keep(), hash: p.hash, ref: ref, i: p.i, t: t, sampleValue: v}
}

// judge returns the outcome that follows from an append's error alone, and notes what the
// read-back needs.
func (s *deferredSample) judge(err error) Outcome {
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

// refusedBy reports whether the sample was refused for its time. Then it may be held
// already.
func (s *deferredSample) refusedBy(err error) bool {
	return s.newest || s.tooOld || errors.Is(err, storage.ErrOutOfOrderSample) || errors.Is(err, storage.ErrOutOfBounds)
}

// appendAgain looks the series up again, because it may have been created or removed since.
func (s *deferredSample) appendAgain(app storage.AppenderV2, opts storage.AOptions) error {
	if s.start != 0 && !s.startIsNew { // if it is late, older samples are read back first
		opts.RejectOutOfOrder = true
	}
	ls, ok := keepLabels(s.labels)
	if !ok {
		return promtsdb.ErrInvalidSample
	}
	_, err := app.Append(0, ls, 0, s.t, s.v, s.h, s.fh, opts)
	return err
}

// appendSorted appends sorted samples, and of equal times only the first. It returns those
// that were refused for their time; they have no outcome yet.
func (e *engine) appendSorted(ctx context.Context, sorted []deferredSample, reject bool, out []Outcome) (refused []deferredSample, err error) {
	groups := groupByTime(sorted)
	// After a crash or an error between two rounds all samples count as failed. Those of the
	// first rounds are in the log, and are found when the sender repeats them.
	for left := groups; len(left) > 0; {
		if left, err = e.appendRound(ctx, left, storage.AOptions{RejectOutOfOrder: reject}, out); err != nil {
			failAll(sorted, out)
			return nil, err
		}
	}
	for _, group := range groups {
		first := group[0]
		if first.refused {
			refused = append(refused, first)
		}
		for _, s := range group[1:] {
			switch {
			case first.refused:
				s.newest, s.tooOld = first.newest, first.tooOld
				refused = append(refused, s)
			case out[first.i] == Stored && !s.same(first.sampleValue):
				out[s.i] = Conflict
			default:
				out[s.i] = out[first.i]
			}
		}
	}
	return refused, nil
}

// roundSize is the most samples that appendRound appends. The TSDB's commit (v0.316.0) takes time
// that grows with the square of the number of series that get their first late sample.
const roundSize = 256

// appendRound appends the first sample of each group with one appender, and returns the
// groups that have to wait for its commit, with those beyond roundSize.
func (e *engine) appendRound(ctx context.Context, groups [][]deferredSample, opts storage.AOptions, out []Outcome) (wait [][]deferredSample, err error) {
	app := e.db.AppenderV2(ctx)
	var before *deferredSample
	now := min(len(groups), roundSize)
	for _, group := range groups[:now] {
		first := &group[0]
		if before != nil && before.bits() == staleBits && before.compareSeries(first) == 0 {
			wait = append(wait, group)
			continue
		}
		first.appendZero(e, app, before)
		before = first
		first.refused, first.newest, first.tooOld = false, false, false
		err := first.appendAgain(app, opts)
		out[first.i] = Stored
		if err != nil {
			out[first.i] = first.judge(err)
			first.refused = out[first.i] == Failed && first.refusedBy(err)
		}
	}
	return append(wait, groups[now:]...), e.commit(app)
}

// groupByTime groups sorted samples of equal series and time.
func groupByTime(sorted []deferredSample) [][]deferredSample {
	groups := make([][]deferredSample, 0, len(sorted))
	for from, n := 0, 1; n <= len(sorted); n++ {
		if n < len(sorted) && sorted[n].t == sorted[from].t && sorted[n].compareSeries(&sorted[from]) == 0 {
			continue
		}
		groups = append(groups, sorted[from:n])
		from = n
	}
	return groups
}

// appendAbsent is step 4: it appends, out of order, the samples that are not held.
func (e *engine) appendAbsent(ctx context.Context, absent []deferredSample, out []Outcome) error {
	if len(absent) == 0 {
		return nil
	}
	oldest, _ := timeRange(absent)
	if err := e.allowOOO(oldest); err != nil {
		failAll(absent, out)
		return err
	}
	refused, err := e.appendSorted(ctx, absent, false, out)
	for _, s := range refused {
		out[s.i] = s.outcome()
	}
	return err
}

// outcome of a sample that the TSDB refuses finally, from what was read back.
func (s *deferredSample) outcome() Outcome {
	if s.newest || s.differs {
		return Conflict
	}
	return TooOld
}

// commit writes the samples of app to the log and makes them readable. They survive the end
// of this process, not yet that of the machine.
//
// After an error none of them counts as held, and the engine takes no more samples: half a
// record may be in the log, and the next start would cut off what follows it.
func (e *engine) commit(app storage.AppenderV2) error {
	e.events.unlogged.Store(false)
	e.unsynced.Store(true)
	e.unmapped.Store(true)
	err := app.Commit()
	if e.ooo.open.Load() {
		e.late.update()
	}
	if err == nil && e.events.unlogged.Load() {
		err = errUnlogged
	}
	if err != nil {
		e.torn = true
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

var errUnlogged = errors.New("out-of-order samples were not logged")

func failAll(s []deferredSample, out []Outcome) {
	for i := range s {
		out[s[i].i] = Failed
	}
}
