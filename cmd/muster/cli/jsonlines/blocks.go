package jsonlines

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// segmentBytes is the size at which chunk files are preallocated.
const segmentBytes = 16 << 20

// A blockWriter divides sorted series into blocks. It starts a block for each window, and after blockBytes.
type blockWriter struct {
	dir        string
	blockBytes int64
	notef      func(format string, args ...any)

	open       *blockdir.Writer // nil between blocks
	window     int64
	chunkBytes int64
	content    hash.Hash

	samples uint64
}

// unfinished is the directory of the open block, whose ID is not known yet.
func (w *blockWriter) unfinished() string { return filepath.Join(w.dir, "unfinished") }

func (w *blockWriter) add(ctx context.Context, window int64, ls labels.Labels, metas []chunks.Meta) error {
	if w.open != nil && (window != w.window || w.chunkBytes+w.open.EntryBytes() >= w.blockBytes) {
		if err := w.finish(ctx); err != nil {
			return err
		}
	}
	if w.open == nil {
		if err := w.start(window); err != nil {
			return err
		}
	}
	ls.Range(func(l labels.Label) { fmt.Fprintf(w.content, "%q%q", l.Name, l.Value) })
	for _, m := range metas {
		n, _ := w.content.Write(m.Chunk.Bytes()) // a hash returns no error
		w.chunkBytes += int64(n)
	}
	return w.open.Add(ls, metas)
}

func (w *blockWriter) start(window int64) (err error) {
	if err := os.Mkdir(w.unfinished(), 0o700); err != nil {
		return err
	}
	w.window = window
	w.chunkBytes = 0
	w.content = sha256.New()
	w.open, err = blockdir.NewWriter(w.unfinished(), segmentBytes)
	return err
}

// finish completes the open block, and names it after its first timestamp and its content.
func (w *blockWriter) finish(ctx context.Context) error {
	defer w.close()
	meta, err := w.open.Finish(ctx)
	if err != nil {
		return err
	}
	id := ulid.MustNew(uint64(meta.MinTime), nil)
	copy(id[len(id)-len(id.Entropy()):], w.content.Sum(nil))
	dir := filepath.Join(w.dir, id.String())
	if err := os.Rename(w.unfinished(), dir); err != nil {
		return err
	}
	w.samples += meta.Stats.NumSamples
	w.notef("converted %d samples to temporary blocks\n", w.samples)
	_, err = blockdir.Write(dir, id, func(string) (promtsdb.BlockMeta, error) { return meta, nil })
	return err
}

func (w *blockWriter) close() {
	if w.open != nil {
		_ = w.open.Close() // the block is either finished or discarded
		w.open = nil
	}
}
