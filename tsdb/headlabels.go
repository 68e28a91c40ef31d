package tsdb

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/util/annotations"
)

// hasLateSamples reports whether a head may have out-of-order samples in an inclusive range.
func hasLateSamples(head *promtsdb.Head, mint, maxt int64) bool {
	return head.MinOOOTime() <= maxt && mint <= head.MaxOOOTime()
}

// labelIndex returns an index whose label lookups cover all series of a head. The lookups of the TSDB's other readers
// return nothing outside the time range of the in-order samples. The index need not be closed.
func labelIndex(head *promtsdb.Head) promtsdb.IndexReader {
	return promtsdb.NewHeadAndOOOIndexReader(head, math.MinInt64, math.MinInt64, math.MaxInt64, 0)
}

func (q *headQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) (found []string, notes annotations.Annotations, err error) {
	ended := q.read(func() {
		if !hasLateSamples(q.db.Head(), q.mint, q.maxt) {
			found, notes, err = q.ChunkQuerier.LabelValues(ctx, name, hints, ms...)
			return
		}
		found, err = labelIndex(q.db.Head()).LabelValues(ctx, name, hints, ms...)
		slices.Sort(found)
	})
	return found, notes, errors.Join(ended, err)
}

func (q *headQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) (found []string, notes annotations.Annotations, err error) {
	ended := q.read(func() {
		if !hasLateSamples(q.db.Head(), q.mint, q.maxt) {
			found, notes, err = q.ChunkQuerier.LabelNames(ctx, hints, ms...)
			return
		}
		found, err = labelIndex(q.db.Head()).LabelNames(ctx, ms...)
		found, _ = hints.ApplyLimit(found)
	})
	return found, notes, errors.Join(ended, err)
}
