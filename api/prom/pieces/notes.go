package pieces

import (
	"errors"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// A Note is the final text of a PromQL warning or info. Unlike the engine's annotations, it is immutable.
type Note struct {
	Text string
	Info bool
}

func (n Note) Error() string { return n.Text }

// Is lets package annotations distinguish infos from warnings.
func (n Note) Is(target error) bool {
	if n.Info {
		return target == annotations.PromQLInfo
	}
	return target == annotations.PromQLWarning
}

// span is an inclusive range of step times, of which each step may cause a note.
type span struct {
	first, last int64
	hasCause    bool // whether one of these steps is known to cause the note
}

// Notes holds each note of a result with the steps that may cause it. The engine does not report which step of an
// evaluation is the cause, so a part of an evaluation has the note only possibly. Pieces must be added in time order.
type Notes map[Note][]span

// Memory in bytes.
const (
	noteBytes = 128 // in the map, without its text
	spanBytes = 48  // in a slice that is half empty
)

// NotesOf returns the annotations of one evaluation of a query.
func NotesOf(all annotations.Annotations, query string, piece Steps) Notes {
	notes := Notes{}
	warnings, infos := all.AsStrings(query, 0, 0)
	for i, text := range slices.Concat(warnings, infos) {
		notes.extend(Note{text, i >= len(warnings)}, span{piece.Start, piece.End(), true}, piece.Interval)
	}
	return notes
}

// Add copies the notes that may belong to a step of the next piece.
func (n Notes) Add(from Notes, piece Steps) {
	for note, spans := range from {
		for _, s := range spans {
			isWhole := piece.Start <= s.first && s.last <= piece.End()
			s = span{max(s.first, piece.Start), min(s.last, piece.End()), s.hasCause && isWhole}
			if s.first <= s.last {
				n.extend(note, s, piece.Interval)
			}
		}
	}
}

// extend appends a span. It joins adjacent older spans, but keeps the newest apart, because a moving range keeps all
// of that span the longest.
func (n Notes) extend(note Note, s span, interval int64) {
	spans := n[note]
	if i := len(spans) - 2; i >= 0 && spans[i].last+interval == spans[i+1].first {
		spans[i].last = spans[i+1].last
		spans[i].hasCause = spans[i].hasCause || spans[i+1].hasCause
		spans = spans[:i+1]
	}
	n[note] = append(spans, s)
}

// Doubtful returns the steps that must be evaluated to find out whether the result has each note.
func (n Notes) Doubtful(interval int64) (all []Steps) {
	for _, spans := range n {
		if slices.ContainsFunc(spans, func(s span) bool { return s.hasCause }) {
			continue
		}
		for _, s := range spans {
			all = append(all, Steps{s.first, interval, int((s.last-s.first)/interval) + 1})
		}
	}
	return all
}

// HasRepeats reports whether two notes differ only in their position in the query. One evaluation keeps one of them.
func (n Notes) HasRepeats() bool {
	texts := map[string]bool{}
	for note := range n {
		texts[strings.TrimRight(note.Text, "(0123456789:)")] = true
	}
	return len(texts) < len(n)
}

// Bytes returns the memory of the notes.
func (n Notes) Bytes() (sum int64) {
	for note, spans := range n {
		sum += int64(noteBytes + len(note.Text) + spanBytes*len(spans))
	}
	return sum
}

// DescribeRange reports whether the text of an annotation has a count or an extreme value of all evaluated steps.
// Such a text is wrong for any other range.
func DescribeRange(all annotations.Annotations, expr parser.Expr) bool {
	return slices.ContainsFunc(all.AsErrors(), func(err error) bool {
		return errors.Is(err, annotations.HistogramQuantileForcedMonotonicityInfo) ||
			errors.Is(err, annotations.StartTimeOverlapWarning) ||
			(errors.Is(err, annotations.InvalidQuantileWarning) && hasComputedQuantile(expr))
	})
}

func hasComputedQuantile(expr parser.Expr) (found bool) {
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		if a, ok := node.(*parser.AggregateExpr); ok && a.Op == parser.QUANTILE {
			_, isNumber := a.Param.(*parser.NumberLiteral)
			found = found || !isNumber
		}
		return nil
	})
	return found
}
