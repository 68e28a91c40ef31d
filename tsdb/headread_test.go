package tsdb

import (
	"math"
	"sync"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// meanwhileIndex runs a callback after a series' chunks are listed and before they are read.
type meanwhileIndex struct {
	promtsdb.IndexReader
	do func()
}

func (x meanwhileIndex) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, all *[]chunks.Meta) error {
	defer x.do()
	return x.IndexReader.Series(ref, b, all)
}

// Once an out-of-order compaction has written its blocks, the TSDB may drop its chunks at any
// moment. Out-of-order samples appended after the compaction must still be found.
func TestLateChunksAreDroppedWhileOthersAreLookedFor(t *testing.T) {
	testkit.Long(t)
	for _, newer := range [][]sample{nil, {{start.UnixMilli() - 12, 3}, {start.UnixMilli() - 5, 4}}} {
		db, base := openDB(t), start.UnixMilli()
		up := func(all ...sample) series { return series{metric("up"), all} }
		mustStore(t, db, up(sample{base, 1}))
		mustStore(t, db, up(sample{base - 9, 2}))
		e, cut := engineOf(t, db), make(chan error, 1)
		q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64) // an open querier delays the head truncation
		require.NoError(t, err)
		go func() { cut <- cutLateOnly(t, e) }()
		testkit.Until(t, "the block is complete", func() bool { return len(e.db.Blocks()) > 0 })
		mustStore(t, db, up(newer...))

		head, err := newHeadReader(e.db, base-12, base)
		require.NoError(t, err)
		endCut := sync.OnceFunc(func() {
			require.NoError(t, q.Close())
			require.NoError(t, <-cut)
		})
		it := head.find(meanwhileIndex{head.indexes[1], endCut}, []deferredSample{{labels: string(metric("up")), t: base - 12}, {t: base}})
		var found []sample
		for it != nil && it.Next() != chunkenc.ValNone {
			at, v := it.At()
			found = append(found, sample{at, v})
		}
		require.Equal(t, newer, found)
	}
}
