// Package summary computes range functions of float samples from summaries of consecutive intervals. Its results equal
// the PromQL engine's in every bit. Where it cannot prove that, it reports failure, and the caller uses the engine.
//
// A window is the time range of one evaluation of a range function. A Grid divides the windows of a query into
// intervals. A segment is an aligned interval that is in all windows, so a later query can reuse its summary. A Table
// has the summaries of a selector's series, and a Series builds or evaluates one row of a Table.
//
//	function                          summary                                     exact because
//	rate, increase                    count, ends, the value before each reset    resets are added in the engine's order
//	min_over_time, max_over_time      extremes                                    the comparisons are the same, also for NaN
//	sum_over_time, count_over_time    count, compensated sum, magnitudes          see part.provenSum
//	avg_over_time                     the same, only of integers                  no addition rounds below 2^53
//
// The engine must not use start timestamps, and the range must be neither anchored nor smoothed.
package summary

import "github.com/muster-metrics/muster/api/prom/pieces"

const (
	// minWindowSegments is the length of the shortest window, in segments of the smallest width.
	minWindowSegments = 8
	// manySegments is the number of segments that a long window has at least. It has fewer than twice as many. More
	// segments need more memory, and fewer segments leave more samples to read at the window's edges.
	manySegments = 48
	// maxWindows suffices for the new steps of a refreshed graph. Each window adds two intervals to every row.
	maxWindows = 8
)

// Windows are evenly spaced time ranges of equal length. Times are in Unix milliseconds.
type Windows struct {
	Ends   pieces.Steps // the last millisecond of each window
	Length int64
}

func (w Windows) start(i int) int64 { return w.Ends.At(i) - w.Length + 1 }

// Grid divides windows into intervals.
type Grid struct {
	Windows
	// Segments has the first millisecond of each segment.
	Segments pieces.Steps
}

// NewGrid returns the grid of the windows, whose segments are at least minWidth milliseconds long. It returns false if
// the windows are too short or too many, or have too little in common.
func NewGrid(w Windows, minWidth int64) (Grid, bool) {
	spread := w.Ends.End() - w.Ends.Start
	if w.Length < minWindowSegments*minWidth || w.Ends.Count > maxWindows || spread > w.Length/4 {
		return Grid{}, false
	}
	width := minWidth
	for 2*width*manySegments <= w.Length {
		width *= 2
	}
	begin := roundDown(w.start(w.Ends.Count-1)+width-1, width)
	end := roundDown(w.Ends.Start+1, width)
	return Grid{w, pieces.Steps{Start: begin, Interval: width, Count: int((end - begin) / width)}}, true
}

func roundDown(t, width int64) int64 { return t - (t%width+width)%width }

// intervals returns the number of intervals. They are in this order: one from the start of each window, the segments,
// and one up to the end of each window. An interval may be empty.
func (g *Grid) intervals() int { return 2*g.Ends.Count + g.Segments.Count }

// end returns the first millisecond after an interval.
func (g *Grid) end(interval int) int64 {
	next := interval + 1
	windows := g.Ends.Count
	switch {
	case next < windows:
		return g.start(next)
	case next <= windows+g.Segments.Count:
		return g.Segments.At(next - windows)
	default:
		return g.Ends.At(next-windows-g.Segments.Count-1) + 1
	}
}

// window returns the intervals [from, to) of a window.
func (g *Grid) window(i int) (from, to int) { return i, g.Ends.Count + g.Segments.Count + 1 + i }

// Period is an inclusive time range in Unix milliseconds.
type Period struct{ From, To int64 }

// Missing returns the parts of a period that remain without the reused segments, in order. The period must include
// all windows. reused has one element per segment, or none.
func (g *Grid) Missing(all Period, reused []bool) (missing []Period) {
	from := all.From
	for i, isReused := range reused {
		if !isReused {
			continue
		}
		if start := g.Segments.At(i); from < start {
			missing = append(missing, Period{from, start - 1})
		}
		from = g.Segments.At(i + 1)
	}
	if from <= all.To {
		missing = append(missing, Period{from, all.To})
	}
	return missing
}
