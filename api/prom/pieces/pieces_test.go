package pieces

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/parser/posrange"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

var testParser = parser.NewParser(parser.Options{EnableExperimentalFunctions: true})

func unlimited(Size) error { return nil }

// splitChecker compares the whole and the split result of each range query that promqltest runs.
type splitChecker struct {
	promql.QueryEngine
	t        *testing.T
	engine   *promql.Engine // with muster's options
	compared int
}

func (c *splitChecker) NewRangeQuery(ctx context.Context, s storage.Queryable, opts promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	if expr, err := testParser.ParseExpr(text); err == nil && Obstacle(expr) == "" {
		steps := Steps{Start: start.UnixMilli() - 200_000, Interval: 70_000, Count: 10}
		whole, wholeNotes := c.outcome(ctx, s, text, steps, steps.Count)
		split, splitNotes := c.outcome(ctx, s, text, steps, MinSteps)
		assert.Equal(c.t, whole, split, text)
		assert.Subset(c.t, splitNotes, wholeNotes, text)
		c.compared++
	}
	return c.QueryEngine.NewRangeQuery(ctx, s, opts, text, start, end, step)
}

// outcome returns the result with the kinds of its annotations, and the notes that a cache would keep.
func (c *splitChecker) outcome(ctx context.Context, s storage.Queryable, text string, steps Steps, length int) (string, []Note) {
	kept := Notes{}
	joined := NewResult(steps)
	var notes annotations.Annotations
	for i := 0; i < steps.Count; i += length {
		piece := steps.Slice(i, i+length)
		q, err := c.engine.NewRangeQuery(ctx, s, nil, text, time.UnixMilli(piece.Start), time.UnixMilli(piece.End()), time.Duration(piece.Interval)*time.Millisecond)
		if err != nil {
			return "invalid", nil
		}
		res := q.Exec(ctx)
		if res.Err != nil {
			return "failed", nil
		}
		assert.NoError(c.t, joined.Add(res.Value.(promql.Matrix), piece, unlimited))
		if !DescribeRange(res.Warnings, q.Statement().(*parser.EvalStmt).Expr) {
			kept.Add(NotesOf(res.Warnings, text, piece), piece)
		}
		notes.Merge(res.Warnings)
		q.Close()
	}
	return fmt.Sprint(joined.Finish(), slices.Sorted(maps.Keys(notes))), slices.Collect(maps.Keys(kept))
}

func TestPiecesChangeNoResultOfThePromQLCorpus(t *testing.T) {
	testkit.Long(t)
	c := &splitChecker{QueryEngine: promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery), t: t}
	c.engine = promql.NewEngine(promql.EngineOpts{
		MaxSamples: 1e7, Timeout: time.Hour, EnableNegativeOffset: true, EnableAtModifier: true, Parser: testParser,
		NoStepSubqueryIntervalFn: func(int64) int64 { return 60_000 },
	})
	promqltest.RunBuiltinTests(t, c)
	require.Greater(t, c.compared, 1000)
}

func TestReaches(t *testing.T) {
	for text, want := range map[string][]Reach{
		"1":                         nil,
		"a":                         {{-4999, 0}},
		"rate(a[1s]) + b":           {{-4999, 0}},
		"a offset -1s":              {{-3999, 1000}},
		"a - a offset 10s":          {{-14999, 0}},
		"a - rate(a[1s] offset 1m)": {{-60999, -60000}, {-4999, 0}},
		"max_over_time(rate(a[1s] offset 2s)[10s:1s] offset 20s)": {{-32999, -22000}},
	} {
		expr, err := testParser.ParseExpr(text)
		require.NoError(t, err)
		require.Empty(t, Obstacle(expr), text)
		require.Equal(t, want, Reaches(expr, 5*time.Second, 10*time.Second), text)
	}
}

func TestExpressionsThatDependOnTheRangeAreNotSplit(t *testing.T) {
	for text, want := range map[string]string{
		"a @ end()":              "the @ modifier",
		"rate(a[1m] @ 5)":        "the @ modifier",
		"rate(a[1m:] @ start())": "the @ modifier",
		"a * range()":            "the experimental function range",
		"limitk(1, a)":           "the experimental aggregation limitk",
		"info(a)":                "the experimental function info",
	} {
		expr, err := testParser.ParseExpr(text)
		require.NoError(t, err)
		require.Equal(t, want, Obstacle(expr), text)
	}
}

func TestANoteIsCertainOnlyWithAWholeEvaluation(t *testing.T) {
	steps := Steps{Interval: 10, Count: 14}
	sorts := annotations.New().Add(annotations.NewSortInRangeQueryWarning(posrange.PositionRange{}))
	all := Notes{}
	for _, from := range []int{0, 2, 8} {
		piece := steps.Slice(from, from+2)
		all.Add(NotesOf(sorts, "sort(a)", piece), piece)
	}
	require.Equal(t, [][]span{{{0, 30, true}, {80, 90, true}}}, slices.Collect(maps.Values(all)))
	for _, c := range []struct {
		from, to, notes int
		doubtful        []Steps
	}{
		{0, 4, 1, nil},
		{1, 10, 1, nil},
		{4, 8, 0, nil},
		{2, 9, 1, []Steps{steps.Slice(2, 4), steps.Slice(8, 9)}},
	} {
		part := Notes{}
		part.Add(all, steps.Slice(c.from, c.to))
		require.Len(t, part, c.notes, c)
		require.Equal(t, c.doubtful, part.Doubtful(steps.Interval), c)
	}
}

func TestARefusedPieceChangesNothing(t *testing.T) {
	steps := Steps{Interval: 1, Count: 4}
	m := promql.Matrix{{Metric: labels.FromStrings("a", "b"), Floats: []promql.FPoint{{T: 0}, {T: 1}, {T: 3}}}}
	r := NewResult(steps)
	require.NoError(t, r.Add(m, steps.Slice(0, 2), unlimited))
	require.Error(t, r.Add(m, steps.Slice(2, 4), func(Size) error { return errors.ErrUnsupported }))
	require.NoError(t, r.Add(m, steps.Slice(2, 4), unlimited))
	require.Equal(t, m, r.Finish())
	require.EqualValues(t, 3, r.Size().Samples)
}
