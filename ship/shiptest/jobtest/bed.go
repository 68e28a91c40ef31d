package jobtest

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// PairBeds returns a function that creates a bucket with two consecutive blocks of one series.
func PairBeds(t *testing.T) func(*testing.T) (EraseBed, []ulid.ULID) {
	var blocks []blockdir.Block
	for _, mint := range []int64{0, 2 * shiptest.Hour} {
		dir := t.TempDir()
		id := shiptest.WriteBlock(t, dir, mint, 1)
		block, err := blockdir.Read(shiptest.OnlyBlock(t, dir), id)
		require.NoError(t, err)
		blocks = append(blocks, block)
	}
	return func(t *testing.T) (EraseBed, []ulid.ULID) {
		b := NewEraseBed(t)
		return b, []ulid.ULID{b.Put(blocks[0]), b.Put(blocks[1])}
	}
}

// Having returns the sorted blocks with a file that matches a pattern.
func (b EraseBed) Having(pattern string) (ids []ulid.ULID) {
	entries, err := os.ReadDir(b.Root)
	require.NoError(b.T, err)
	for _, e := range entries {
		files, _ := filepath.Glob(filepath.Join(b.Root, e.Name(), pattern))
		if id, err := ulid.ParseStrict(e.Name()); err == nil && len(files) > 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// Stored returns the complete and the partial blocks.
func (b EraseBed) Stored() []ulid.ULID { return b.Having("*") }

// Before calls f once, before the next upload of a block's file.
func (b EraseBed) Before(file string, f func(block ulid.ULID)) {
	var called atomic.Bool
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && path.Base(name) == file && called.CompareAndSwap(false, true) {
			id, _ := layout.BlockOf(name)
			f(id)
		}
		return nil
	}
}

// EraseBed is a bucket with blocks of shiptest.ImportTarget.
type EraseBed struct {
	*shiptest.Bed
	T       *testing.T
	Uploads *layout.Uploads
}

// NewEraseBed returns an EraseBed whose bucket has only its marker object.
func NewEraseBed(t *testing.T) EraseBed {
	b := shiptest.NewBed(t)
	require.NoError(t, b.Bucket.Upload(t.Context(), layout.IdentityPrefix+"b"+layout.MarkerSuffix, strings.NewReader(layout.MarkerText)))
	return EraseBed{b, t, &layout.Uploads{Bucket: b.Bucket, Store: "s" + layout.ImportInfix, Cluster: func() string { return "c" }}}
}

// Put records and uploads a block without a replica label, so that only the record shows its owner.
func (b EraseBed) Put(block blockdir.Block, changes ...func(*layout.Meta)) ulid.ULID {
	time.Sleep(time.Millisecond)
	m, err := layout.MetaOf(block, catalogue.WithForm(ulid.Make(), exported.Marked), labels.FromStrings("tenant_id", "a"), time.Now())
	require.NoError(b.T, err)
	require.NoError(b.T, b.Uploads.Note(b.T.Context(), shiptest.ImportTarget.Source(), m.Compaction.Sources, nil))
	for _, change := range changes {
		change(&m)
	}
	_, err = layout.Upload(b.T.Context(), b.Bucket.Bucket, layout.FilesIn(block.Dir), m, func(*layout.Meta) error { return nil })
	require.NoError(b.T, err)
	return m.ULID
}

// Erase runs a new Eraser for the deletions.
func (b EraseBed) Erase(all ...layout.Deletion) rewrite.Erased {
	dir := b.T.TempDir()
	got, err := NewEraser(b.Bucket, dir).Erase(b.T.Context(), ErasureOf(all...))
	require.NoError(b.T, err)
	require.NoError(b.T, os.Remove(dir), "the directory is empty")
	return got
}

// List returns a new Inventory that has listed and counted the bucket.
func (b EraseBed) List() *listing.Inventory {
	n := &listing.Inventory{Bucket: b.Bucket, Uploads: b.Uploads, Header: catalogue.Header{Labels: shiptest.ImportTarget.Labels}}
	require.NoError(b.T, errors.Join(n.List(b.T.Context()), n.Count(b.T.Context())))
	return n
}

// OnlyLive returns the tenant's live block, and requires that there is no other.
func (b EraseBed) OnlyLive() catalogue.Block {
	live := slices.DeleteFunc(b.List().Catalogue().Of("a"), func(b catalogue.Block) bool { return !b.IsLive() })
	require.Len(b.T, live, 1)
	return live[0]
}

// RequireErased removes the marked blocks like a Compactor, and checks that the next run proves the erasure.
func (b EraseBed) RequireErased(kept int, all ...layout.Deletion) {
	marks, _ := filepath.Glob(filepath.Join(b.Root, "*", layout.DeletionMark))
	for _, mark := range marks {
		require.FileExists(b.T, filepath.Join(filepath.Dir(mark), layout.NoCompactMark))
		require.NoError(b.T, os.RemoveAll(filepath.Dir(mark)))
	}
	got := b.Erase(all...)
	require.Equal(b.T, rewrite.Erased{Left: []rewrite.LeftBlock{}}, got)
	require.True(b.T, got.Proves(all[0]))
	require.False(b.T, shiptest.HasSecret(b.T, b.Root))
	require.Equal(b.T, kept, shiptest.SamplesIn(b.T, b.Root))
}

// PathOf returns the path of a block's file in the bucket.
func (b EraseBed) PathOf(id ulid.ULID, name string) string {
	return filepath.Join(b.Root, id.String(), name)
}

// MergeAll compacts all listed blocks of the tenant.
func (b EraseBed) MergeAll(n *listing.Inventory) error {
	c := rewrite.Compactor{Rewriter: NewRewriter(b.Bucket, b.T.TempDir())}
	return c.Compact(b.T.Context(), ErasureOf(), n.Catalogue().Of("a"))
}

// SweepNow lists the bucket again, and sweeps it without a delay.
func (b EraseBed) SweepNow(n *listing.Inventory) listing.Swept {
	require.NoError(b.T, n.List(b.T.Context()))
	require.NoError(b.T, n.Count(b.T.Context()))
	p := &listing.Purger{Bucket: b.Bucket, Uploads: b.Uploads, Inventory: n}
	s := listing.Sweeper{Purger: p, Now: time.Now, IsWanted: func(*catalogue.Block) bool { return true }}
	return s.Sweep(b.T.Context())
}

// MarkLikeThanos writes an old deletion mark that names no cluster.
func (b EraseBed) MarkLikeThanos(id ulid.ULID, details string) {
	require.NoError(b.T, durable.WriteJSON(b.PathOf(id, layout.DeletionMark), layout.DeletionMarkFile{ID: id, Version: 1, Details: details, DeletionTime: 1}))
}

// FlipChunkBit damages a block's first chunk.
func (b EraseBed) FlipChunkBit(id ulid.ULID) {
	data, err := os.ReadFile(b.PathOf(id, "chunks/000001"))
	require.NoError(b.T, err)
	data[20] ^= 1
	require.NoError(b.T, os.WriteFile(b.PathOf(id, "chunks/000001"), data, 0o600))
}
