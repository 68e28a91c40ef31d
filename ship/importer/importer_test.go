package importer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// foreignBlock returns a block with ten samples in each series, of which a tombstone deletes four.
func foreignBlock(t *testing.T) ImportBlock {
	dir := filepath.Join(t.TempDir(), "block")
	_, err := blockdir.Write(dir, ulid.Make(), func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, layout.MinSegmentBytes)
		require.NoError(t, err)
		defer w.Close()
		add := func(c chunkenc.Chunk, more ...string) {
			app, err := c.Appender()
			require.NoError(t, err)
			for i := range int64(10) {
				if c.Encoding() != chunkenc.EncHistogram {
					app.Append(1, 10+i, 1)
					continue
				}
				_, _, app, err = app.AppendHistogram(nil, 0, 10+i, tsdbutil.GenerateTestHistogram(i), true)
				require.NoError(t, err)
			}
			require.NoError(t, w.Add(labels.FromStrings(append(more, "__name__", "m")...), []chunks.Meta{{Chunk: c, MinTime: 10, MaxTime: 19}}))
		}
		add(chunkenc.NewHistogramChunk())
		add(chunkenc.NewXOR2Chunk(), "exported_tenant_id", "x")
		add(chunkenc.NewXORChunk(), "site", "own")
		add(chunkenc.NewXORChunk(), "tenant_id", "x")
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	require.NoError(t, block.Delete(t.Context(), 12, 15, labels.MustNewMatcher(labels.MatchEqual, "site", "own")))
	require.NoError(t, block.Close())
	found, err := FindImports(dir, shiptest.ImportTarget, map[string]string{"site": "fra"})
	require.NoError(t, err)
	return found[0]
}

// importStream returns the stream of the block's last part.
func importStream(t *testing.T, b ImportBlock) (stream []byte) {
	_, err := b.Send(t.Context(), func(r io.Reader) (err error) { stream, err = io.ReadAll(r); return err })
	require.NoError(t, err)
	return stream
}

// importBucket runs a function before one of its uploads, which fails if the function fails.
type importBucket struct {
	*objstore.InMemBucket
	countdown int
	before    func() error
	refusal   error // result of the check that the tenant exists
}

func (b *importBucket) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	if b.countdown--; b.countdown == 0 {
		if err := b.before(); err != nil {
			return err
		}
	}
	return b.InMemBucket.Upload(ctx, name, r)
}

// importer returns a new node's Importer, whose clock advances with each upload.
func (b *importBucket) importer() *Importer {
	return NewImporter(layout.Uploads{Bucket: b, Cluster: func() string { return "c" }, Store: ulid.Make().String()}, func(context.Context, layout.ImportTarget) error { return b.refusal },
		func() time.Time { return time.Now().Add(-time.Duration(b.countdown) * time.Second) })
}

func (b *importBucket) list(t *testing.T) *listing.Inventory {
	n := &listing.Inventory{Bucket: b, Uploads: &b.importer().uploads, Header: catalogue.Header{Labels: shiptest.ImportTarget.Labels}}
	require.NoError(t, n.List(t.Context()))
	require.NoError(t, n.Count(t.Context()))
	return n
}

func (b *importBucket) has(t *testing.T, block ImportBlock) bool {
	present, err := b.importer().Present(t.Context(), b.list(t).Catalogue(), "a")
	require.NoError(t, err)
	return block.IsIn(present)
}

// importWrites counts the record, the chunks, the index, meta.json and the record again.
const importWrites = 5

// countSamples adds the samples of a block in the bucket to got, by chunk encoding and written labels.
func (b *importBucket) countSamples(t *testing.T, id ulid.ULID, got map[string]int) {
	dir, names := t.TempDir(), exported.NamesOf(shiptest.ImportTarget.Source().Labels)
	require.NoError(t, os.Mkdir(filepath.Join(dir, layout.ChunksName), 0o700))
	for _, name := range []string{"chunks/000001", layout.IndexName, layout.MetaName} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), b.Objects()[path.Join(id.String(), name)], 0o600))
	}
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	defer block.Close()
	q, err := promtsdb.NewBlockChunkQuerier(block, 0, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	for set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")); set.Next(); {
		all, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(t, err)
		require.False(t, set.At().Labels().Has("tenant_id") || set.At().Labels().Has(exported.Mark))
		written := names.Restore(set.At().Labels(), catalogue.FormOf(id), nil)
		for _, m := range all {
			got[m.Chunk.Encoding().String()+written.String()] += m.Chunk.NumSamples()
		}
	}
}

func TestAnImportRewritesLabelsTombstonesAndEncodings(t *testing.T) {
	b, got := &importBucket{InMemBucket: objstore.NewInMemBucket()}, map[string]int{}
	_, err := foreignBlock(t).Send(t.Context(), func(stream io.Reader) error {
		id, err := b.importer().Receive(t.Context(), "a", stream)
		require.NoError(t, err)
		b.countSamples(t, id, got)
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, map[string]int{
		`histogram{__name__="m", site="fra"}`:                   10,
		`XOR{__name__="m", site="own"}`:                         6,
		`XOR{__name__="m", exported_tenant_id="x", site="fra"}`: 10,
		`XOR{__name__="m", site="fra", tenant_id="x"}`:          10,
	}, got)
}

func TestARepeatedImportAddsNoDuplicateAfterACrashAtAnyStepOrACompaction(t *testing.T) {
	block := foreignBlock(t)
	stream := importStream(t, block)
	for step := range importWrites {
		b := &importBucket{InMemBucket: objstore.NewInMemBucket(), countdown: step + 1, before: func() error { return io.ErrClosedPipe }}
		_, err := b.importer().Receive(t.Context(), "a", bytes.NewReader(stream))
		require.ErrorIs(t, err, io.ErrClosedPipe)
		if !b.has(t, block) {
			_, err = b.importer().Receive(t.Context(), "a", bytes.NewReader(stream))
			require.NoError(t, err)
		}
		all := b.list(t).Catalogue().Of("a")
		require.Len(t, all, 1)
		require.True(t, all[0].Imported && all[0].Owner == 1)

		m, err := layout.ReadBack(t.Context(), b, all[0].ID.String())
		require.NoError(t, err)
		require.NoError(t, b.Delete(t.Context(), path.Join(m.ULID.String(), layout.MetaName)))
		require.False(t, b.has(t, block))
		m.ULID, m.Compaction.Sources = ulid.Make(), append(m.Compaction.Sources, ulid.Make())
		text, err := m.Encode()
		require.NoError(t, err)
		require.NoError(t, b.Upload(t.Context(), path.Join(m.ULID.String(), layout.MetaName), bytes.NewReader(text)))
		require.True(t, b.has(t, block))
	}
}

func TestATenantDeletedDuringAnImportLeavesNoUnmarkedBlock(t *testing.T) {
	stream := importStream(t, foreignBlock(t))
	for step := range importWrites {
		b := &importBucket{InMemBucket: objstore.NewInMemBucket(), countdown: step + 1}
		b.before = func() error {
			n := b.list(t)
			_, err := (&listing.Purger{Bucket: b.InMemBucket, Uploads: n.Uploads, Inventory: n}).Mark(t.Context(), listing.Purge{Tenant: "a", Through: 1}, nil)
			b.refusal = errors.New("deleted")
			return err
		}
		_, err := b.importer().Receive(t.Context(), "a", bytes.NewReader(stream))
		require.Equal(t, step < 3, err != nil, "step %d: %v", step, err)
		listed := b.list(t)
		for _, id := range listed.IDs() {
			require.True(t, listed.IsMarked(id), "step %d: %s", step, id)
		}
	}
}

func TestAnInvalidImportStreamAddsNoBlock(t *testing.T) {
	good := string(importStream(t, foreignBlock(t)))
	for name, stream := range map[string]string{
		"empty": "", "truncated": good[:len(good)-1],
		"other file":   strings.Replace(good, "chunks/000001", "../other", 1),
		"other tenant": strings.Replace(good, `"tenant":"a"`, `"tenant":"b"`, 1),
	} {
		b := &importBucket{InMemBucket: objstore.NewInMemBucket()}
		_, err := b.importer().Receive(t.Context(), "a", strings.NewReader(stream))
		require.Error(t, err, name)
		require.Empty(t, b.list(t).Catalogue().Blocks, name)
	}
}
