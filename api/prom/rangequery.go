package prom

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// readCost is the memory in bytes that the completeness check keeps for one member's response.
const readCost = 512

// pieceLength adapts the number of steps that are evaluated at once.
type pieceLength struct {
	limit   int // 0 until a piece has not fitted
	running int // length of the piece that is running or has failed, or 0 if it must not be halved
	// obstacle is the reason why the query cannot run in pieces, or "".
	obstacle string
}

// start returns the length of the next piece, given the number of steps that remain.
func (p *pieceLength) start(remaining int) int {
	p.running = remaining
	if p.limit > 0 && remaining > p.limit && p.canHalve() {
		p.running = min(p.limit, remaining-pieces.MinSteps)
	}
	return p.running
}

func (p *pieceLength) canHalve() bool { return p.running >= 2*pieces.MinSteps }

// halve shortens the next pieces, and reports whether that may avoid the error.
func (p *pieceLength) halve(err error) bool {
	if !p.canHalve() || !exceedsSize(err) {
		return false
	}
	p.limit = (p.running + 1) / 2
	p.running = 0
	return true
}

// exceedsSize reports whether err means that the query needs too much memory or too many samples.
func exceedsSize(err error) bool {
	return exceedsMemory(err) || errors.As(err, new(promql.ErrTooManySamples))
}

// respondToRange evaluates a range query, if possible with the result cache and in pieces.
func (e *evaluation) respondToRange(ctx context.Context, start, end time.Time, step time.Duration, header http.Header) (*response, error) {
	steps, ok := pieces.StepsOf(start, end, step)
	var obstacles []string
	if e.stats != "" {
		obstacles = append(obstacles, "the stats parameter")
	}
	if name := pieces.Obstacle(e.expr); name != "" {
		obstacles = append(obstacles, name)
	}
	if !ok {
		obstacles = append(obstacles, "its start, end or step")
	}
	if len(obstacles) == 0 {
		return (&rangeEvaluation{evaluation: e, steps: steps, end: end}).respond(ctx, header)
	}
	e.pieceLength.obstacle = strings.Join(obstacles, " and ")
	return e.respond(ctx, prepareRange(ctx, start, end, step))
}

// rangeWork describes how a query was answered.
type rangeWork struct {
	cachedSteps int // for an instant query, the cached segments
	pieces      int // 0 if the query fitted into memory
}

// rangeEvaluation evaluates a range query whose steps are independent. It takes steps from the result cache, and
// evaluates the others in pieces that fit into memory.
type rangeEvaluation struct {
	*evaluation
	steps pieces.Steps
	end   time.Time // as requested, which may be after the last step

	joined      *pieces.Result
	annotations annotations.Annotations // of the response
	notes       pieces.Notes            // of all steps, for the result cache
	work        rangeWork
	mostSeries  int64 // of any piece
	// If one piece had all steps, its result is not copied to joined. The engine owns it until release is called.
	whole   promql.Matrix
	release func()
}

func (e *rangeEvaluation) respond(ctx context.Context, header http.Header) (*response, error) {
	defer func() { e.selected.Store(e.mostSeries) }()
	rollBack := e.savepoint()
	cached := e.lookUp(ctx, header)
	if err := errors.Join(ctx.Err(), e.Failure()); err != nil {
		return nil, err
	}
	err := e.assembleWithNotes(ctx, cached)
	// A joined result can need more memory than the engine's.
	if cached.reusesSteps() && ((err == nil && !e.addCachedNotes()) || exceedsMemory(err)) {
		e.api.results.Delete(cached.key, cached.entry)
		cached = nil
		rollBack()
		e.pieceLength = pieceLength{}
		err = e.assemble(ctx, nil)
	}
	if err != nil {
		e.stepBytes += e.joined.Size().Bytes
		return nil, err
	}
	e.pieceLength = pieceLength{} // the last piece may be much too short for the start of another attempt
	matrix := e.whole
	if e.release == nil {
		matrix = e.joined.Finish()
	}
	out := e.newResponse(matrix, e.annotations, nil)
	out.release = e.release
	out.work = e.work
	out.checked = func(v completeness) {
		e.storeSummaries(v)
		if cached != nil {
			e.store(cached, matrix, v)
		}
	}
	return out, nil
}

// assemble computes all steps. cached may be nil.
func (e *rangeEvaluation) assemble(ctx context.Context, cached *cacheLookup) (err error) {
	e.joined = pieces.NewResult(e.steps)
	e.annotations = nil
	e.notes = pieces.Notes{}
	e.work = rangeWork{}
	if !cached.reusesSteps() {
		return e.evaluateSteps(ctx, e.steps)
	}
	for from, to := 0, 0; err == nil && from < e.steps.Count; from = to {
		for to < e.steps.Count && cached.valid[to] == cached.valid[from] {
			to++
		}
		switch steps := e.steps.Slice(from, to); {
		case cached.valid[from]:
			err = e.reuseSteps(cached.entry, steps)
		case cached.findsNotes:
			err = e.evaluateParts(ctx, steps, notePieces)
		default:
			err = e.evaluateSteps(ctx, steps)
		}
	}
	return err
}

// reuseSteps takes consecutive steps from an entry of the result cache.
func (e *rangeEvaluation) reuseSteps(entry *resultcache.Entry, steps pieces.Steps) error {
	e.work.cachedSteps += steps.Count
	before := e.notes.Bytes()
	e.notes.Add(entry.Notes, steps)
	return e.joined.Add(entry.Result, steps, func(more pieces.Size) error {
		more.Bytes += e.notes.Bytes() - before
		return e.reserve(more)
	})
}

// evaluateParts evaluates consecutive steps in n parts of about equal length, or in fewer if these would be too short.
func (e *rangeEvaluation) evaluateParts(ctx context.Context, steps pieces.Steps, n int) error {
	n = min(n, steps.Count/pieces.MinSteps)
	for i := range n {
		if err := e.evaluateSteps(ctx, steps.Slice(steps.Count*i/n, steps.Count*(i+1)/n)); err != nil {
			return err
		}
	}
	return nil
}

// evaluateSteps evaluates consecutive steps in as few pieces as fit. Between pieces, only the results stay in memory.
func (e *rangeEvaluation) evaluateSteps(ctx context.Context, steps pieces.Steps) error {
	for steps.Count > 0 {
		n := e.pieceLength.start(steps.Count)
		if limit := e.api.cfg.Memory.MaxPerRead(); limit > 0 && e.joined.Size().Bytes > limit/2 {
			e.pieceLength.running = 0 // the result itself is filling the memory, so shorter pieces would only fail later
		}
		e.account.SetFallback(e.pieceLength.canHalve())
		rollBack := e.savepoint()
		switch err := e.evaluatePiece(ctx, steps.Slice(0, n)); {
		case err == nil:
			e.pieceLength.running = 0
			steps = steps.Slice(n, steps.Count)
		case e.pieceLength.halve(err):
			rollBack()
		default:
			return err
		}
	}
	return nil
}

func (e *rangeEvaluation) evaluatePiece(ctx context.Context, piece pieces.Steps) error {
	kept := e.account.Charged() - e.summaries.bytes()
	reads := len(e.reads)
	first, last := piece.Start, piece.End()
	if pieces.HasSeams(e.expr, piece) {
		first = max(first-piece.Interval, e.steps.Start)
		last += piece.Interval
	}
	end := time.UnixMilli(last + piece.Interval - 1) // the completeness check covers the times between steps
	if end.After(e.end) {
		end = e.end
	}
	e.bucket.lookups.Store(0) // each piece looks up the same series
	pq, res, err := e.exec(ctx, prepareRange(ctx, time.UnixMilli(first), end, time.Duration(piece.Interval)*time.Millisecond))
	e.mostSeries = max(e.mostSeries, e.selected.Swap(0))
	if err != nil {
		return err
	}
	matrix := res.Value.(promql.Matrix)
	notes := pieces.NotesOf(res.Warnings, e.text, piece)
	if piece == e.steps {
		e.whole, e.release = matrix, pq.Close
		e.annotations, e.notes = res.Warnings, notes
		return nil
	}
	defer pq.Close()
	err = e.joined.Add(matrix, piece, func(more pieces.Size) error {
		more.Bytes += int64((len(e.reads)-reads)*len(e.state.Members())) * readCost
		for text := range res.Warnings {
			if e.annotations[text] == nil {
				more.Bytes += 4 * budget.StringsCost([]string{text}) // as a key, an error and a note
			}
		}
		kept += more.Bytes
		return e.reserve(more)
	})
	if err != nil {
		return err
	}
	e.annotations.Merge(res.Warnings)
	e.notes.Add(notes, piece)
	if e.pieceLength.limit > 0 {
		e.work.pieces++
		e.account.Hold() // a query that has to wait for memory starts again
	}
	e.account.Rewind(kept + e.summaries.bytes())
	return nil
}

// reserve applies the query's limits to the growth of the joined result.
func (e *rangeEvaluation) reserve(more pieces.Size) error {
	if e.joined.Size().Samples+more.Samples > e.api.limits().Samples {
		e.pieceLength.running = 0 // shorter pieces have the same result
		return promql.ErrTooManySamples("query execution")
	}
	if e.charge(more.Bytes) != nil {
		return e.Failure()
	}
	return nil
}
