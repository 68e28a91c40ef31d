package prom

import (
	"encoding/binary"
	"errors"
	"net/http"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/budget"
)

// Estimates of what a query keeps in memory, in bytes. They are a little higher than measured:
// a query that fails early harms no other.
const (
	replicaCost = 160 // a series as a store sent it, besides its labels and chunks
	chunkCost   = 64  // a chunk, besides its bytes
	engineCost  = 512 // a series in the engine, with its place in the results of each step
	pointCost   = 24  // a point in the engine, with the unused part of its slice
	histCost    = 512 // a histogram in the engine
)

// engineUse is what the engine does with each series of a select. It estimates the memory for
// that.
type engineUse struct {
	steps      int64 // evaluations
	step       int64 // milliseconds between them; 0: there is one
	window     int64 // milliseconds for which a sample counts
	rawSamples bool  // the result is the samples themselves
	labelsOnly bool  // no samples are read
}

func engineUseOf(hints *storage.SelectHints, lookback int64) engineUse {
	if hints == nil || hints.Func == "series" {
		return engineUse{labelsOnly: true}
	}
	s := engineUse{steps: 1, step: hints.Step, window: hints.Range, rawSamples: hints.Range > 0 && hints.Func == ""}
	if s.window == 0 {
		s.window = lookback
	}
	if s.step > 0 {
		s.steps += max(0, hints.End-hints.Start-s.window+1) / s.step
	}
	return s
}

// cost estimates the engine's memory for a series. samples is how many it has, if they are the result.
func (s engineUse) cost(r *replica, samples int64) int64 {
	size := int64(r.labels.ByteSize())
	if s.labelsOnly || len(r.chunks) == 0 {
		return size
	}
	points, each := s.steps, int64(pointCost)
	if s.rawSamples {
		points = samples
	} else if s.step > 0 {
		first, last := r.span()
		points = min(points, (last-first+s.window)/s.step+1)
	}
	if r.chunks[0].encoding != chunkenc.EncXOR {
		each = histCost
	}
	return engineCost + 2*size + points*each
}

// span is the time from the first to the last sample that is shown.
func (r *replica) span() (first, last int64) {
	first, last = r.period.maxt, r.period.mint
	for _, c := range r.chunks {
		first, last = min(first, c.mint), max(last, c.maxt)
	}
	first, last = max(first, r.period.mint), min(last, r.period.maxt)
	return first, max(first, last)
}

// samples counts the samples of chunks if they are the result; else it is 0.
func (s engineUse) samples(all []chunk) (n int64) {
	if !s.rawSamples {
		return 0
	}
	for _, c := range all {
		n += int64(binary.BigEndian.Uint16(c.data)) // every encoding begins with the number of samples
	}
	return n
}

// tooLarge is the error of a query that exceeds a limit.
func tooLarge(err error) apiError { return apiError{http.StatusUnprocessableEntity, "execution", err} }

// charge adds memory that the query is about to use. If there is none left, the query fails.
func (q *query) charge(n int64) error {
	err := q.account.Charge(n)
	if err != nil {
		q.fail(err)
	}
	return err
}

// read charges n bytes that a store sent. The query fails if it has read more than MaxBytes.
func (q *query) read(n int64) error {
	if q.bytes.Add(n) > q.api.cfg.MaxBytes {
		q.fail(errTooMuch)
		return errTooMuch
	}
	return q.charge(n)
}

// isOwnLimit reports whether an error is a limit of the query, not the failure of a member.
func isOwnLimit(err error) bool {
	return errors.Is(err, errTooMuch) || errors.Is(err, budget.ErrMemory)
}
