package ship

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// ImportBlock is a block of Prometheus or Thanos on a client's disk. Its files are never modified.
type ImportBlock struct {
	Meta
	Dir string
	// Added holds the labels for series that have no label of the same name.
	Added labels.Labels
	// Marked is true if the block has a deletion mark. Its Meta may then be empty.
	Marked bool
	// Deleted holds the tenant's final deletions, whose samples Send omits.
	Deleted deleted.Set

	target ImportTarget
}

// FindImports returns the blocks in dir, or the block that dir is. The given labels replace the blocks'
// external labels of the same name, and an empty value removes one.
func FindImports(dir string, to ImportTarget, given map[string]string) (found []ImportBlock, _ error) {
	entries, err := os.ReadDir(dir)
	var dirs []string
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err == nil {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		} else if e.Name() == metaName {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		_, noMark := os.Stat(filepath.Join(dir, deletionMark))
		b := ImportBlock{Dir: dir, Marked: noMark == nil, target: to}
		b.ULID = blockdir.IDOf(dir)
		if bad := durable.ReadJSON(filepath.Join(dir, metaName), &b.Meta); bad != nil && !b.Marked {
			err = errors.Join(err, fmt.Errorf("block %s: %w", dir, bad))
		}
		added := map[string]string{}
		maps.Copy(added, b.Thanos.Labels)
		added[to.Labels.Tenant], added[to.Labels.Replica] = "", ""
		maps.Copy(added, given)
		b.Added = labels.FromMap(added).WithoutEmpty()
		found = append(found, b)
	}
	return found, err
}

func (b ImportBlock) key() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %q %d %s %q", b.target.Cluster, b.target.Tenant, b.target.Incarnation, b.ULID, b.Added.Map()))
	return hex.EncodeToString(sum[:importKeyBytes])
}

// IsIn reports whether a result of Importer.Present has the block. Keys are short, so it also compares times.
func (b ImportBlock) IsIn(present map[string][2]int64) bool {
	span, found := present[b.key()]
	return found && span[0] < b.MaxTime && b.MinTime < span[1]
}

// Send rewrites the block in a temporary directory, and calls send with a stream for Importer.Receive. It
// returns the number of samples, and sends nothing if tombstones and deletions cover them all.
func (b ImportBlock) Send(ctx context.Context, send func(io.Reader) error) (uint64, error) {
	tmp, err := os.MkdirTemp("", "muster-import-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(tmp)
	out, err := b.rewrite(ctx, filepath.Join(tmp, "block"))
	if err != nil || out.Stats.NumSamples == 0 {
		return 0, err
	}
	m, err := metaOf(out.Block, b.ULID, b.target.Source().Labels, time.Time{})
	if err != nil {
		return 0, err
	}
	header, err := json.Marshal(importHeader{Target: b.target, Key: b.key(), ExactNames: b.hasExactNames(), Meta: m})
	if err != nil {
		return 0, err
	}
	parts := []io.Reader{bytes.NewReader(header)}
	for _, f := range m.Thanos.Files[:len(m.Thanos.Files)-1] { // meta.json is last
		file, err := os.Open(filepath.Join(out.Dir, f.RelPath))
		if err != nil {
			return 0, err
		}
		defer file.Close()
		parts = append(parts, file)
	}
	return out.Stats.NumSamples, send(io.MultiReader(parts...))
}

// rewrite copies the block to dir with its new labels and without deleted samples, and verifies the copy.
func (b ImportBlock) rewrite(ctx context.Context, dir string) (merge.Result, error) {
	block, err := promtsdb.OpenBlock(nil, b.Dir, nil, nil)
	if err != nil {
		return merge.Result{}, err
	}
	defer block.Close()
	q, err := promtsdb.NewBlockChunkQuerier(block, math.MinInt64, math.MaxInt64)
	if err != nil {
		return merge.Result{}, err
	}
	defer q.Close()
	hints := &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true}
	in := merge.Input{Series: b.relabel(ctx, q.Select(ctx, true, hints, labels.MustNewMatcher(labels.MatchEqual, "", "")))}
	if b.Stats.NumTombstones == 0 {
		in.Samples = b.Stats.NumSamples
	}
	return merge.Write(ctx, dir, b.ULID, []merge.Input{in}, merge.Options{
		Merge: dedup.MergeChunks, SegmentBytes: min(block.Size()+minSegmentBytes, maxSegmentBytes), Progress: func(int64) error { return nil },
		Deleted: deletionFilter{records: b.Deleted, names: exported.NamesOf(b.target.Source().Labels), exact: b.hasExactNames()}.times,
	})
}

// relabel adds and renames labels, and sorts the series again.
func (b ImportBlock) relabel(ctx context.Context, set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	names, builder := exported.NamesOf(b.target.Source().Labels), labels.NewBuilder(labels.EmptyLabels())
	from := model.MetricNameLabel + "\x00" // buffer one metric at a time
	if names.Least(exported.NamesOf(b.Added)...) < from {
		from = ""
	}
	rename := names.Rename
	if b.target.ExactNames && !b.mayBeRenamed() {
		rename = names.RenameExactly
	}
	return exported.Sorted(ctx, classicChunks{set}, from, func(ls labels.Labels) labels.Labels {
		builder.Reset(b.Added)
		ls.Range(func(l labels.Label) { builder.Set(l.Name, l.Value) })
		rename(builder)
		return builder.Labels()
	}, nil)
}

// mayBeRenamed reports whether muster may have uploaded the block, which renamed its labels.
func (b ImportBlock) mayBeRenamed() bool { return b.Thanos.Labels[b.target.Labels.Tenant] != "" }

// hasExactNames reports whether the rewritten block records the written names of all labels.
func (b ImportBlock) hasExactNames() bool {
	isPlain := func(id ulid.ULID) bool { return id != catalogue.WithExactNames(id) }
	return b.target.ExactNames && (!b.mayBeRenamed() || !slices.ContainsFunc(b.Compaction.Sources, isPlain))
}

// classicChunks converts Prometheus' chunk encodings with start timestamps, which the StoreAPI lacks.
type classicChunks struct{ storage.ChunkSeriesSet }

func (c classicChunks) At() storage.ChunkSeries {
	s := c.ChunkSeriesSet.At()
	return &storage.ChunkSeriesEntry{Lset: s.Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		all, err := storage.ExpandChunks(s.Iterator(nil))
		if err != nil {
			return s.Iterator(nil) // reports the error
		}
		if !slices.ContainsFunc(all, func(m chunks.Meta) bool { return m.Chunk.Encoding() > chunkenc.EncFloatHistogram }) {
			return storage.NewListChunkSeriesIterator(all...)
		}
		var parts []chunkenc.Iterable
		for _, m := range all {
			parts = append(parts, m.Chunk)
		}
		return storage.NewSeriesToChunkEncoder(&storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
			return withoutStart{storage.ChainSampleIteratorFromIterables(nil, parts)}
		}}).Iterator(nil)
	}}
}

type withoutStart struct{ chunkenc.Iterator }

func (withoutStart) AtST() int64 { return 0 }
