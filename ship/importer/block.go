package importer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// ImportBlock is a block of Prometheus or Thanos on a client's disk. Its files are never modified.
type ImportBlock struct {
	layout.Meta
	Dir string
	// Added holds the labels for series that have no label of the same name.
	Added labels.Labels
	// Marked is true if the block has a deletion mark. Its Meta may then be empty.
	Marked bool
	// Deleted holds the tenant's final deletions, whose samples Send omits.
	Deleted deleted.Set
	// Present is a result of Importer.Present. Send omits the parts that it lists.
	Present map[string][2]int64
	// Undoable is a result of Importer.Undoable.
	Undoable map[string]uint64
	Options  ImportOptions
	// Thin, if not nil, removes samples from the original series, or with ThinsLast from the relabelled and merged ones.
	Thin      Thinner
	ThinsLast bool

	target      layout.ImportTarget
	formerAdded labels.Labels // Added in release 0.5.0, which kept ignored labels and those of Cortex
	ignored     []string
	unsorted    bool                 // set by Verify
	limited     *tombstones.Interval // nil for the whole block
	rangeKey    string               // "" for the whole block
	share       *share               // set by Selection.Add
	seriesKey   string               // "" for all series
	splitKey    string               // "" if no series loses its split label
	rulesKey    string               // "" without relabel rules
	deletedKey  string               // "" without tombstones
}

// ImportOptions holds an import's selectors and time limits as the user typed them, or "". They are part of a block's key,
// so that the import shares no block with a wider one, and outlasts its undo. Selected series replace the selectors.
type ImportOptions struct{ Series, Times string }

// A Thinner removes samples that the tenant gets from elsewhere, and may adapt the others to them. That source may be removed later, so a thinned block
// gets another key, and never counts as imported.
type Thinner interface {
	Apply(storage.ChunkSeriesSet) storage.ChunkSeriesSet
	// Digest identifies the changes after the set was read. It is 0 if there are none.
	Digest() uint64
}

// FindImports returns the blocks in dir, or the block that dir is. The given labels replace the blocks'
// external labels of the same name, and an empty value removes one.
func FindImports(dir string, to layout.ImportTarget, given map[string]string) (found []ImportBlock, _ error) {
	entries, err := os.ReadDir(dir)
	var dirs []string
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err == nil {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		} else if e.Name() == layout.MetaName {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		_, noMark := os.Stat(filepath.Join(dir, layout.DeletionMark))
		b := ImportBlock{Dir: dir, Marked: noMark == nil, target: to}
		b.ULID = blockdir.IDOf(dir)
		if bad := layout.ReadMetaFile(dir, &b.Meta); bad != nil && !b.Marked {
			err = errors.Join(err, fmt.Errorf("block %s: %w", dir, bad))
		}
		b.setAdded(given)
		b.deletedKey = tombstonesKey(dir)
		found = append(found, b)
	}
	return found, err
}

// tombstonesKey identifies the samples that were deleted from a block, which keeps its ID. An import of the remaining
// samples must not count as a repetition of the whole block's import.
func tombstonesKey(dir string) string {
	all, _, err := tombstones.ReadTombstones(dir)
	if err != nil || all.Total() == 0 { // Verify reports the error
		return ""
	}
	var sum uint64
	_ = all.Iter(func(ref storage.SeriesRef, times tombstones.Intervals) error { // the order is random
		sum += xxhash.Sum64String(fmt.Sprint(ref, times))
		return nil
	})
	return fmt.Sprint(" tombstones ", sum)
}

// key identifies the block, or with a suffix one of its parts.
func (b ImportBlock) key(suffix string) string {
	part := b.splitKey + cmp.Or(b.seriesKey, b.Options.Series) + b.rangeKey + b.Options.Times + b.deletedKey + b.rulesKey
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %q %d %s %q%s", b.target.Cluster, b.target.Tenant, b.target.Incarnation, b.ULID, b.Added.Map(), part+suffix))
	return hex.EncodeToString(sum[:layout.ImportKeyBytes])
}

// withoutTombstones returns the block with the keys of an import before it got tombstones, or by a release up to 0.8.0.
func (b ImportBlock) withoutTombstones() ImportBlock {
	b.deletedKey = ""
	return b
}

// IsIn reports whether KeyIn finds the block.
func (b ImportBlock) IsIn(present map[string][2]int64) bool { return b.KeyIn(present) != "" }

// KeyIn returns the key under which a result of Importer.Present has the block's samples, or "". An import of more
// times or series counts only if it can no longer be undone.
func (b ImportBlock) KeyIn(present map[string][2]int64) string {
	if b.deletedKey != "" {
		if key := b.withoutTombstones().KeyIn(present); key != "" {
			return key
		}
	}
	plain := b
	plain.Options = ImportOptions{}
	allTimes := plain
	allTimes.rangeKey = ""
	allSeries := plain
	allSeries.seriesKey = ""
	whole := allSeries
	whole.rangeKey = ""
	former := whole
	former.Added = b.formerAdded
	for _, other := range []ImportBlock{b, plain, allTimes, allSeries, whole, former} {
		key := other.key("")
		counts := key == b.key("") || b.Undoable[key] == 0
		if counts && other.hasKey(present, key) && !other.hasLostPart(present) {
			return key
		}
	}
	return ""
}

// HasLastPart reports whether Present has the part that completes the block's import.
func (b ImportBlock) HasLastPart() bool { return b.hasKey(b.Present, b.key("")) }

// FirstImport returns the number of the block's first import, and whether there was one, from the results of
// Importer.Present and Importer.FirstImports. The number is 0 if it is unknown.
func (b ImportBlock) FirstImport(present map[string][2]int64, first map[string]uint64) (uint64, bool) {
	key := b.KeyIn(present)
	for _, candidate := range []string{b.withoutTombstones().key(""), b.key("")} {
		if number, found := first[cmp.Or(key, candidate)]; found {
			return number, true
		}
	}
	return 0, key != ""
}

// hasKey also compares times, because keys are short.
func (b ImportBlock) hasKey(present map[string][2]int64, key string) bool {
	span, found := present[key]
	return found && span[0] < b.MaxTime && b.MinTime < span[1]
}

// Send rewrites the block in a temporary directory, and calls send with a stream for Importer.Receive, once
// for each form of its series. Only the last part has the block's key, so an interrupted import is resumed.
// Send returns the number of samples, and sends nothing if tombstones and deletions cover them all.
func (b ImportBlock) Send(ctx context.Context, send func(io.Reader) error) (uint64, error) {
	tmp, err := os.MkdirTemp("", "muster-import-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(tmp)
	parts, err := b.rewrite(ctx, filepath.Join(tmp, "block"))
	if err != nil {
		return 0, err
	}
	if b.Thin != nil && b.Thin.Digest() != 0 {
		b.rangeKey += fmt.Sprint(" thinned ", b.Thin.Digest())
	}
	var samples uint64
	for i, part := range parts {
		key := b.key(fmt.Sprint(part.Form.Origins))
		span, known := b.Present[key]
		isLost := known && span == [2]int64{}
		if i == len(parts)-1 && !isLost {
			key = b.key("")
		}
		if b.hasKey(b.Present, key) {
			continue
		}
		samples += part.Stats.NumSamples
		if err := b.sendPart(ctx, part, key, send); err != nil {
			return samples, err
		}
	}
	return samples, nil
}

func (b ImportBlock) sendPart(ctx context.Context, out merge.Part, key string, send func(io.Reader) error) error {
	m, err := layout.MetaOf(out.Block, b.ULID, b.target.Source().Labels, time.Time{})
	if err != nil {
		return err
	}
	if err := layout.HashSamples(ctx, &m.Content, out.Dir, true, func() {}); err != nil {
		return err
	}
	header, err := json.Marshal(importHeader{Target: b.target, Key: key, Form: out.Form, Meta: m})
	if err != nil {
		return err
	}
	files := []io.Reader{bytes.NewReader(header)}
	for _, f := range m.Thanos.Files[:len(m.Thanos.Files)-1] { // meta.json is last
		file, err := os.Open(filepath.Join(out.Dir, f.RelPath))
		if err != nil {
			return err
		}
		defer file.Close()
		files = append(files, file)
	}
	return send(io.MultiReader(files...))
}

// rewrite copies the block to dir with its new labels and without deleted samples, and verifies the copy.
func (b ImportBlock) rewrite(ctx context.Context, dir string) ([]merge.Part, error) {
	names := exported.NamesOf(b.target.Source().Labels)
	c := layout.BlockCopy{From: b.Dir, To: dir, ID: b.ULID, Read: b.relabel, Filter: layout.DeletionFilter{Records: b.Deleted, Names: names, Form: b.relabelledForm()}}
	c.Omitted = b.OmittedTimes()
	if b.Stats.NumTombstones == 0 && b.Thin == nil {
		c.Samples = b.Stats.NumSamples
	}
	out, o, err := layout.CopyBlock(ctx, c)
	if err != nil || out.Stats.NumSamples == 0 {
		return nil, err
	}
	return merge.Split(ctx, merge.Part{Block: out.Block, Form: b.relabelledForm()}, names, o)
}

// relabel reads the selected series, changes their labels, and sorts them again.
func (b ImportBlock) relabel(ctx context.Context, block *blockdir.Reader) storage.ChunkSeriesSet {
	names, write := exported.NamesOf(b.target.Source().Labels), b.writtenLabels()
	from := model.MetricNameLabel + "\x00" // buffer one metric at a time
	if b.unsorted || b.HasRules() || names.Least(exported.NamesOf(b.Added)...) < from || (b.splitKey != "" && b.RemovedLabel() < from) {
		from = ""
	}
	rename := names.Rename
	if b.relabelledForm() == exported.Marked {
		rename = names.RenameExactly
	}
	set := b.series(ctx, block, tombstones.Interval{Mint: math.MinInt64, Maxt: math.MaxInt64})
	set = classicChunks{set}
	if b.Thin != nil && !b.ThinsLast {
		set = b.Thin.Apply(set)
	}
	set = exported.Sorted(ctx, set, from, func(ls labels.Labels) labels.Labels {
		builder := write(ls)
		rename(builder)
		return builder.Labels()
	}, nil)
	if b.ThinsLast {
		return b.Thin.Apply(set)
	}
	return set
}

// ShownAfterRewrite is like Shown for a series that has been relabelled.
func (b ImportBlock) ShownAfterRewrite(ls labels.Labels) labels.Labels {
	return exported.NamesOf(b.target.Source().Labels).Restore(ls, b.relabelledForm(), nil)
}

// form returns the form of the original block. Without a tenant label, muster cannot have renamed anything.
func (b ImportBlock) form() exported.Form {
	if b.Thanos.Labels[b.target.Labels.Tenant] == "" {
		return exported.Plain
	}
	sources := slices.DeleteFunc(slices.Clone(b.Compaction.Sources), catalogue.IsRewriteID)
	if len(sources) == 0 {
		return catalogue.FormOf(b.ULID)
	}
	return catalogue.FormOf(sources...)
}

// relabelledForm returns the form of the series from relabel.
func (b ImportBlock) relabelledForm() exported.Form {
	if b.form().IsExact() {
		return exported.Marked
	}
	return exported.Guessed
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
