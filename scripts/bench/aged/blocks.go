package aged

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Subdirectories that WriteMuster creates.
const (
	BucketDir  = "bucket"
	ArchiveDir = "archive"
)

const (
	bucketID     = "01J00000000000000000000000"
	chunkSamples = 120
	segmentBytes = 128 << 20 // larger than any block
)

// WritePrometheus writes the blocks that Prometheus' compaction leaves with a retention of three months.
func (d Dataset) WritePrometheus(ctx context.Context, dir string) error {
	w := blockWriter{d.source(), d.start}
	finish := func(b blockdir.Block) error { return writeMeta(b.Dir, b.BlockMeta) }
	for width := 81 * blockRange; width > blockRange; width /= 3 {
		// Prometheus never compacts its newest block.
		end := min(d.End, floor(Quarter(time.Now()).End-blockRange, width))
		if err := w.writeUntil(ctx, dir, end, width, finish); err != nil {
			return err
		}
	}
	return w.writeUntil(ctx, dir, d.End, blockRange, finish)
}

// WriteMuster writes a bucket with compacted blocks, and a tenant's archive with the local blocks. The archived
// blocks are marked as uploaded, so the nodes neither upload them nor compact them in the bucket.
func (d Dataset) WriteMuster(ctx context.Context, dir, tenant string) error {
	bucket := filepath.Join(dir, BucketDir)
	markers := filepath.Join(bucket, "muster", "identity")
	if err := os.MkdirAll(markers, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(markers, bucketID+".txt"), []byte(bucketID), 0o600); err != nil {
		return err
	}
	w := blockWriter{d.source(), d.start}
	if err := w.writeUntil(ctx, bucket, d.localFrom, 14*day, func(b blockdir.Block) error { return finishUploaded(b, tenant) }); err != nil {
		return err
	}
	archive := filepath.Join(dir, ArchiveDir)
	if err := w.writeUntil(ctx, archive, d.mergedUntil, day, finishArchived); err != nil {
		return err
	}
	return w.writeUntil(ctx, archive, d.End, blockRange, finishArchived)
}

func finishUploaded(b blockdir.Block, tenant string) error {
	thanos := layout.Thanos{Labels: map[string]string{"tenant_id": tenant, "receive_replica": "old"}, Source: "receive"}
	for _, name := range []string{blockdir.ChunksName + "/000001", blockdir.IndexName} {
		info, err := os.Stat(filepath.Join(b.Dir, name))
		if err != nil {
			return err
		}
		thanos.Files = append(thanos.Files, layout.File{RelPath: name, SizeBytes: info.Size()})
	}
	return writeMeta(b.Dir, layout.Meta{BlockMeta: b.BlockMeta, Thanos: thanos})
}

func finishArchived(b blockdir.Block) error {
	blockdir.MarkShipped(&b.BlockMeta, bucketID)
	if err := writeMeta(b.Dir, b.BlockMeta); err != nil {
		return err
	}
	return os.Rename(b.Dir, fmt.Sprintf("%s.%d.%d", b.Dir, b.MinTime, b.MaxTime))
}

func writeMeta(dir string, meta any) error {
	text, err := json.Marshal(meta)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, blockdir.MetaName), text, 0o600)
}

// CheckMerged returns an error if an archive has several blocks of a day that ended more than 25 hours ago.
func CheckMerged(archive string, now time.Time) error {
	entries, err := os.ReadDir(archive)
	if err != nil {
		return err
	}
	seen := map[int64]bool{}
	for _, entry := range entries {
		fields := strings.Split(entry.Name(), ".")
		if len(fields) < 3 {
			continue
		}
		start, err := strconv.ParseInt(fields[1], 10, 64)
		if err != nil {
			return err
		}
		dayEnd := floor(start, day) + day
		if seen[dayEnd] && dayEnd+25*hour < now.UnixMilli() {
			return fmt.Errorf("a node has %d blocks, and several of %s", len(entries), time.UnixMilli(start).UTC().Format(time.DateOnly))
		}
		seen[dayEnd] = true
	}
	return nil
}

// blockWriter writes consecutive blocks.
type blockWriter struct {
	source source
	next   int64 // start of the next block
}

// writeUntil writes blocks that are aligned to width. The finish callback adds each block's meta.json.
func (w *blockWriter) writeUntil(ctx context.Context, parent string, end, width int64, finish func(blockdir.Block) error) error {
	for w.next < end {
		blockEnd := min(end, floor(w.next, width)+width)
		id := ulid.MustNewDefault(time.UnixMilli(blockEnd))
		dir := filepath.Join(parent, id.String())
		meta, err := w.writeFiles(ctx, dir, blockEnd)
		if err != nil {
			return err
		}
		meta.ULID = id
		meta.MinTime, meta.MaxTime = w.next, blockEnd
		meta.Compaction = promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}
		if err := finish(blockdir.Block{BlockMeta: meta, Dir: dir}); err != nil {
			return err
		}
		w.next = blockEnd
	}
	return nil
}

func (w *blockWriter) writeFiles(ctx context.Context, dir string, end int64) (meta promtsdb.BlockMeta, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return meta, err
	}
	files, err := blockdir.NewWriter(dir, segmentBytes)
	if err != nil {
		return meta, err
	}
	defer func() { err = errors.Join(err, files.Close()) }()
	for _, s := range w.source {
		metas, err := s.chunksUntil(end)
		if err != nil {
			return meta, err
		}
		if err := files.Add(s.labels, metas); err != nil {
			return meta, err
		}
	}
	return files.Finish(ctx)
}

func (s *series) chunksUntil(end int64) (all []chunks.Meta, _ error) {
	chunkRange := chunkSamples * s.oldInterval
	if s.oldInterval == blockRange { // such a series stands for a scraped series, so each sample gets its own chunk
		chunkRange = chunkSamples * s.interval
	}
	for s.next < end {
		meta := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: end}
		app, err := meta.Chunk.Appender()
		if err != nil {
			return nil, err
		}
		for at, value := range s.until(min(end, floor(s.next, chunkRange)+chunkRange)) {
			app.Append(0, at, value)
			meta.MinTime, meta.MaxTime = min(meta.MinTime, at), at
		}
		if meta.Chunk.NumSamples() > 0 {
			all = append(all, meta)
		}
	}
	return all, nil
}
