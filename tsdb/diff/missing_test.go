package diff

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// longSeries is a series set in which each series has a megabyte of labels and one sample.
type longSeries struct {
	n, at int
	t     int64
}

func (s *longSeries) Next() bool                        { s.at++; return s.at <= s.n }
func (s *longSeries) Err() error                        { return nil }
func (s *longSeries) Warnings() annotations.Annotations { return nil }

func (s *longSeries) At() storage.ChunkSeries {
	ls := labels.FromStrings("a", fmt.Sprintf("%05d", s.at), "b", strings.Repeat("x", 1<<20))
	return &storage.ChunkSeriesEntry{Lset: ls, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		c := chunkenc.NewXORChunk()
		app, _ := c.Appender()
		app.Append(0, s.t, 1)
		return storage.NewListChunkSeriesIterator(chunks.Meta{MinTime: s.t, MaxTime: s.t, Chunk: c})
	}}
}

// A head compaction may cancel the query of the local replica. The unread local samples must not be
// treated as missing, so WriteBlock must fail.
func TestNothingIsMissingIfThisStoreCannotBeRead(t *testing.T) {
	testkit.Long(t)
	failed := errors.New("read ended")
	m := NewMissing(storage.ErrChunkSeriesSet(failed), &longSeries{n: 100, t: start.UnixMilli()}, minutesFrom(start, 1), chain)
	_, _, err := m.WriteBlock(t.Context(), t.TempDir())
	require.ErrorIs(t, err, failed)
}
