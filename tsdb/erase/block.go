// Package erase finds the remains of deleted series in a TSDB's files, and rewrites blocks without them.
package erase

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Need is the change that erases deletions from a block.
type Need int

// The results of Inspect.
const (
	Keep    Need = iota // the block has nothing of the deleted series
	Replace             // it has deleted samples, or may have label strings of deleted series
	Remove              // all its samples are deleted
)

// futureMs is how long before the timestamp of its first sample a series may be in a head.
const futureMs = 24 * 60 * 60 * 1000

// Inspect returns the change that the block in dir needs.
func Inspect(ctx context.Context, dir string, set deleted.Set) (Need, error) {
	b, err := blockdir.Open(dir)
	if err != nil {
		return Keep, err
	}
	defer b.Close()
	meta := b.Meta()
	found, err := hasSamples(ctx, b.Querier, set.Overlapping(meta.MinTime, meta.MaxTime-1))
	secrets := set.WithoutExpiries().Overlapping(math.MinInt64, max(meta.MaxTime, int64(meta.ULID.Time()))+futureMs)
	if err == nil && !found && len(secrets) > 0 {
		found, err = hasSymbols(ctx, b.Files, secrets)
	}
	if err != nil || !found {
		return Keep, cmp.Or(err, ctx.Err())
	}
	need := Remove
	kept := set.Series(b.AllSeries(ctx))
	if kept.Next() {
		need = Replace
	}
	return need, cmp.Or(kept.Err(), ctx.Err())
}

func hasSamples(ctx context.Context, q storage.ChunkQuerier, set deleted.Set) (bool, error) {
	var it chunks.Iterator
	for _, r := range set {
		all := q.Select(ctx, false, &storage.SelectHints{Start: r.MinTime, End: r.MaxTime, DisableTrimming: true}, slices.Clone(r.Matchers)...)
		for all.Next() {
			for it = all.At().Iterator(it); it.Next(); {
				if samples := it.At().Chunk.Iterator(nil); samples.Seek(r.MinTime) != chunkenc.ValNone && samples.AtT() <= r.MaxTime {
					return true, nil
				}
			}
			if err := cmp.Or(it.Err(), ctx.Err()); err != nil {
				return false, err
			}
		}
		if all.Err() != nil {
			return false, all.Err()
		}
	}
	return false, nil
}

// hasSymbols reports whether the block may have strings that only deleted series had. A block that is cut from a
// head gets the strings of all head series. The test is whether some string is unused, and the strings can form a
// series that matches a record.
func hasSymbols(ctx context.Context, b blockdir.Files, set deleted.Set) (bool, error) {
	ix, err := b.Index()
	if err != nil {
		return false, err
	}
	defer ix.Close()
	var symbols []string // sorted
	it := ix.Symbols()
	for it.Next() {
		if it.At() != "" {
			symbols = append(symbols, it.At())
		}
	}
	impossible := func(m *labels.Matcher) bool {
		_, named := slices.BinarySearch(symbols, m.Name)
		return !m.Matches("") && (!named || !slices.ContainsFunc(symbols, m.Matches))
	}
	if it.Err() != nil || !slices.ContainsFunc(set, func(r deleted.Record) bool { return !slices.ContainsFunc(r.Matchers, impossible) }) {
		return false, it.Err()
	}
	used := make([]bool, len(symbols))
	names, err := ix.LabelNames(ctx)
	for _, name := range names {
		values, err := ix.LabelValues(ctx, name, nil)
		if err != nil {
			return false, err
		}
		for _, s := range append(values, name) {
			if i, ok := slices.BinarySearch(symbols, s); ok {
				used[i] = true
			}
		}
	}
	return slices.Contains(used, false), err
}

// ReplacementID returns the ID for a rewritten block. It keeps the creation time, and is the same for each attempt,
// so that a crash leaves no second replacement.
func ReplacementID(old ulid.ULID) ulid.ULID {
	const timeBytes = 6
	sum := sha256.Sum256(old[:])
	copy(old[timeBytes:], sum[:])
	return old
}

// Rewrite writes the samples of the block in from that are not deleted to the new directory to, and reads them
// back. The new block has the ID, time range and hints of meta, and is packed if the old one is. Inspect must have returned Replace.
func Rewrite(ctx context.Context, from, to string, meta promtsdb.BlockMeta, set deleted.Set, segmentBytes int64) error {
	var kept blockdir.SeriesHash
	_, isPacked := blockdir.PackedSizes(meta)
	_, err := blockdir.Write(to, meta.ULID, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriterOf(dir, isPacked, segmentBytes)
		if err != nil {
			return meta, err
		}
		defer w.Close()
		b, err := blockdir.Open(from)
		if err != nil {
			return meta, err
		}
		defer b.Close()
		if err := copySeries(ctx, w, &kept, set.Series(b.AllSeries(ctx))); err != nil {
			return meta, err
		}
		written, err := w.Finish(ctx)
		return blockdir.Inherit(written, meta), err
	})
	if err == nil {
		err = kept.Verify(ctx, to, meta.ULID)
	}
	if err != nil {
		return fmt.Errorf("rewrite block %s: %w", blockdir.IDOf(from), err)
	}
	return nil
}

func copySeries(ctx context.Context, w *blockdir.Writer, written *blockdir.SeriesHash, all storage.ChunkSeriesSet) error {
	var throttle pace.Throttle
	for ctx.Err() == nil && all.Next() {
		throttle.Wait()
		metas, err := storage.ExpandChunks(all.At().Iterator(nil))
		if err == nil {
			written.Add(all.At().Labels(), metas)
			err = w.Add(all.At().Labels(), metas)
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(all.Err(), ctx.Err())
}
