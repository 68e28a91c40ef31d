package tsdb

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// dropOldChunks removes the m-mapped chunk files of a closed head if the TSDB could misinterpret
// them. The TSDB rebuilds the files from the WAL and WBL, which have all uncompacted samples; this
// doubles the time to open the tenant. closed is true if the previous engine was closed cleanly,
// and logged is true if the WBL has samples.
//
// The TSDB (v0.317.1) identifies a chunk by file number and offset. It can misread the files in
// three ways:
//
//   - A marker in the WBL names the chunk that holds the preceding samples. A crash loses chunks
//     that were not yet flushed. The next process writes other chunks at the same offsets, and the
//     process after that skips the samples in the WBL.
//   - The files keep out-of-order chunks that a compaction has written to a block and removed from the WBL. The
//     next process loads them again (see mayReviveLateSamples).
//   - The files keep out-of-order chunks of series that checkpointAll has removed from the WAL. The next
//     process may reuse their references, and the process after that adds the chunks to the new series.
func dropOldChunks(dir string, closed, logged bool) error {
	path := filepath.Join(dir, chunksName)
	orphaned := torn.OrphanedChunks.IsSet(dir)
	if !orphaned && (closed && logged || !logged && !hasLateChunks(path)) {
		return nil
	}
	if err := durable.RemoveDir(path); err != nil {
		return fmt.Errorf("remove head chunk files: %w", err)
	}
	if orphaned {
		return torn.OrphanedChunks.Clear(dir)
	}
	return nil
}

// mayReviveLateSamples reports whether the TSDB in dir may load out-of-order chunks that are already in a block, and
// no longer in the WBL. If that block is lost, a repair finds nothing missing, and the next crash removes this
// store's only copy.
func mayReviveLateSamples(dir string) bool {
	return exists(filepath.Join(dir, wblName)) && hasLateChunks(filepath.Join(dir, chunksName))
}

var errFound = errors.New("found")

// hasLateChunks reports whether the head chunk files in dir contain an out-of-order chunk or cannot
// be opened.
func hasLateChunks(dir string) bool {
	files, err := chunks.NewChunkDiskMapper(nil, dir, nil, chunks.MinWriteBufferSize, 0)
	if err != nil {
		return true
	}
	defer files.Close() // the files were only read, so a close error loses no data
	err = files.IterateAllChunks(func(_ chunks.HeadSeriesRef, _ chunks.ChunkDiskMapperRef, _, _ int64, _ uint16, _ chunkenc.Encoding, late bool) error {
		if late {
			return errFound
		}
		return nil
	})
	return errors.Is(err, errFound)
}
