package tsdb

import (
	"context"
	"errors"
	"math"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// appendAgain appends a deferred sample. It uses the labels if the series has been created or
// removed since the first attempt.
func (s *deferredSample) appendAgain(app storage.AppenderV2, opts storage.AOptions) error {
	if s.start != 0 && !s.startIsNew { // reject it if out of order, because it must first be compared with the stored samples
		opts.RejectOutOfOrder = true
	}
	if threshold := s.zeroThreshold(); s.logged && threshold != nil && math.IsNaN(*threshold) {
		// Releases up to 0.9.0 stored this threshold. The TSDB (v0.317.1) refuses it in Append, but reads it again in Commit.
		stored := *threshold
		*threshold = 0
		defer func() { *threshold = stored }()
	}
	if s.ref != 0 {
		_, err := app.Append(s.ref, labels.EmptyLabels(), 0, s.t, s.v, s.h, s.fh, opts)
		if !errors.Is(err, promtsdb.ErrInvalidSample) {
			return err
		}
	}
	ls, ok := keepLabels(strings.Clone(s.labels))
	if !ok {
		return promtsdb.ErrInvalidSample
	}
	_, err := app.Append(0, ls, 0, s.t, s.v, s.h, s.fh, opts)
	return err
}

// appendSorted appends sorted samples, but only the first of several with the same series and
// timestamp. It returns the samples that were refused because of their timestamp; they have no
// final outcome yet.
func (e *engine) appendSorted(ctx context.Context, sorted []deferredSample, reject bool, out []Outcome) (refused []deferredSample, err error) {
	groups := groupByTime(sorted)
	// Append in batches. After a crash or an error, all samples count as failed, although earlier
	// batches are in the WAL. They are found to be stored when the sender retries.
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

// roundSize is the maximum number of samples that appendRound appends. The commit time of the TSDB
// (v0.317.1) is quadratic in the number of series that receive their first out-of-order sample.
const roundSize = 256

// appendRound appends one batch: the first sample of each group of duplicates. It returns the
// groups that must wait because they follow an uncommitted stale marker or exceed roundSize or commitBuckets.
func (e *engine) appendRound(ctx context.Context, groups [][]deferredSample, opts storage.AOptions, out []Outcome) (wait [][]deferredSample, err error) {
	app := e.db.AppenderV2(ctx)
	var before *deferredSample
	now := min(len(groups), roundSize)
	for k, group := range groups[:now] {
		if e.growth.buckets >= commitBuckets {
			now = k
			break
		}
		first := &group[0]
		if before != nil && before.bits() == staleBits && before.compareSeries(first) == 0 {
			wait = append(wait, group)
			continue
		}
		first.refused, first.newest, first.tooOld = false, false, false
		out[first.i] = e.checkLimits(app, first)
		if out[first.i] != Stored {
			continue
		}
		first.appendZero(e, app, before)
		before = first
		e.growth.count(first.buckets())
		err := first.appendAgain(app, opts)
		if err != nil {
			out[first.i] = first.classify(err)
			first.refused = out[first.i] == Failed && first.refusedBy(err)
			continue
		}
		e.commits.pending.include(first.t)
	}
	if len(wait) == 0 {
		return groups[now:], e.commit(app)
	}
	return append(wait, groups[now:]...), e.commit(app)
}

// checkLimits returns Stored if the series limit and the limit on the head's growth allow a deferred sample, and
// otherwise its outcome.
func (e *engine) checkLimits(app storage.AppenderV2, s *deferredSample) Outcome {
	byQuota := Stored
	if s.isNew {
		byQuota = e.checkQuota(s.labels, s.hash, s.replicated, false)
	}
	if byQuota == Stored && e.mayGrow() {
		return Stored
	}
	ls, ok := keepLabels(s.labels)
	if !ok {
		return BadLabels
	}
	ref, _ := app.(storage.GetRef).GetRef(ls, ls.Hash())
	switch {
	case ref == 0 && byQuota != Stored:
		return byQuota
	case e.mayGrow(), ref != 0 && s.buckets() == 0:
		return Stored
	}
	e.growth.refuse(ls, s.sampleValue)
	return Failed
}

// appendAbsent appends, out of order, the samples that the TSDB refused and that turned out not to
// be stored yet (step 4 of appendShare).
func (e *engine) appendAbsent(ctx context.Context, absent []deferredSample, out []Outcome) error {
	if len(absent) == 0 {
		return nil
	}
	if err := e.allowOOO(timeRange(absent)); err != nil {
		failAll(absent, out)
		return err
	}
	refused, err := e.appendSorted(ctx, absent, false, out)
	for _, s := range refused {
		out[s.i] = s.outcome()
	}
	return err
}

// outcome returns the final outcome of a sample that the TSDB refused: Conflict if a different
// value is stored for its timestamp, and TooOld otherwise.
func (s *deferredSample) outcome() Outcome {
	if s.newest || s.differs {
		return Conflict
	}
	return TooOld
}
