package jsonlines

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// joinedWindows is the number of windows in the longest compacted block.
const joinedWindows = 7

// A joiner passes sorted series to a blockWriter. It joins small consecutive windows into one block, because each
// block has a fixed cost in the import and in the bucket.
type joiner struct {
	to *blockWriter
	// maxBytes is the size up to which windows are joined.
	maxBytes int

	held      []windowSeries
	heldBytes int
	// passing is true if the window of the last series is too large to be held.
	passing bool
	window  int64
}

type windowSeries struct {
	window int64
	labels labels.Labels
	chunks []chunks.Meta
}

func (j *joiner) add(ctx context.Context, window int64, ls labels.Labels, metas []chunks.Meta) error {
	if window/joinedWindows != j.window/joinedWindows {
		if err := j.flush(ctx); err != nil {
			return err
		}
	}
	j.passing = j.passing && window == j.window
	j.window = window
	if j.passing {
		return j.to.add(ctx, window, ls, metas)
	}
	j.held = append(j.held, windowSeries{window, ls, metas})
	j.heldBytes += int(ls.ByteSize())
	for _, m := range metas {
		j.heldBytes += len(m.Chunk.Bytes())
	}
	if j.heldBytes <= j.maxBytes {
		return nil
	}
	j.passing = true
	first := slices.IndexFunc(j.held, func(s windowSeries) bool { return s.window == window })
	current := j.held[first:]
	j.held = j.held[:first]
	if err := j.flush(ctx); err != nil {
		return err
	}
	j.held = current
	return j.flush(ctx)
}

// flush writes the held series as if they all had the first one's window.
func (j *joiner) flush(ctx context.Context) error {
	held := j.held
	j.held = nil
	j.heldBytes = 0
	if len(held) == 0 {
		return nil
	}
	window := held[0].window
	slices.SortStableFunc(held, func(a, b windowSeries) int { return labels.Compare(a.labels, b.labels) })
	for len(held) > 0 {
		ls := held[0].labels
		var metas []chunks.Meta
		for ; len(held) > 0 && labels.Equal(held[0].labels, ls); held = held[1:] {
			metas = append(metas, held[0].chunks...)
		}
		if err := j.to.add(ctx, window, ls, metas); err != nil {
			return err
		}
	}
	return nil
}
