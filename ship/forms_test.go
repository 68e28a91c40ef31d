package ship

import (
	"context"
	"errors"
	"io"
	"math"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/exported"
)

var bothForms = []labels.Labels{
	labels.FromStrings("__name__", "m", "tenant_id", "x"),
	labels.FromStrings("__name__", "m", "exported_tenant_id", "x"),
	labels.FromStrings("__name__", "m", "exported_tenant_id", "y"),
}

// newFormBed returns a bed whose shipper has a waiting block with the given series.
func newFormBed(t *testing.T, f exported.Form, series ...labels.Labels) eraseBed {
	b := newEraseBed(t)
	b.sources = []Source{importTarget.Source()}
	b.sources[0].Dir = t.TempDir()
	b.shipper.cfg.Form, b.shipper.cfg.Uploads = func() exported.Form { return f }, b.uploads
	own(t, b.sources[0].Dir, series...)
	return b
}

// requireWritten checks that the live blocks are recorded, have the StoreAPI's labels, and restore to the series.
func (b eraseBed) requireWritten(series ...labels.Labels) {
	var got, want []string
	names := exported.NamesOf(importTarget.Source().Labels)
	for _, listed := range b.list().Catalogue().Of("a") {
		if !listed.IsLive() {
			continue
		}
		require.EqualValues(b.t, 1, listed.Owner)
		require.True(b.t, listed.Form.IsExact() && listed.Form.Unmarked)
		block, err := promtsdb.OpenBlock(nil, filepath.Join(b.root, listed.ID.String()), nil, nil)
		require.NoError(b.t, err)
		defer block.Close()
		require.Equal(b.t, block.Meta().Stats.NumSeries*samples, block.Meta().Stats.NumSamples)
		q, err := promtsdb.NewBlockQuerier(block, 0, math.MaxInt64)
		require.NoError(b.t, err)
		defer q.Close()
		for set := q.Select(b.t.Context(), true, nil, exported.Having("__name__")...); set.Next(); {
			written := names.Restore(set.At().Labels(), listed.Form, nil)
			shown := labels.NewBuilder(written)
			names.Rename(shown)
			require.Equal(b.t, shown.Labels().String(), set.At().Labels().String())
			got = append(got, written.String())
		}
	}
	for _, ls := range series {
		want = append(want, ls.String())
	}
	require.ElementsMatch(b.t, want, got)
}

func TestFormsRestoreEveryMixOfLabels(t *testing.T) {
	b := newFormBed(t, exported.Plain, labelMixes()...)
	b.sync(t)
	b.requireWritten(labelMixes()...)
}

func TestAFullDiskStillUploadsOneBlockPerForm(t *testing.T) {
	b := newFormBed(t, exported.Plain, bothForms...)
	b.shipper.cfg.CheckSpace = func(int64) error { return errors.New("disk is full") }
	b.sync(t)
	require.Len(t, blocksOf(t, b.root), 2)
	b.requireWritten(bothForms...)
}

func TestAWindowWaitsUntilAllItsFormsAreUploaded(t *testing.T) {
	b := newFormBed(t, exported.Plain, bothForms...)
	b.bucket.refuse = func(op, name string) error {
		if op == "upload" && strings.HasSuffix(name, indexName) && b.bucket.count(metaName) > 0 {
			return io.ErrClosedPipe
		}
		return nil
	}
	_, err := b.shipper.Sync(t.Context())
	require.ErrorIs(t, err, io.ErrClosedPipe)
	require.EqualValues(t, 1, b.shipper.Pending())
	b.bucket.refuse = nil
	b.sync(t)
	b.requireWritten(bothForms...)
}

func TestNoFormIsUploadedForATenantThatWasDeletedBeforeItsRecord(t *testing.T) {
	b := newFormBed(t, exported.Plain, bothForms...)
	b.shipper.cfg.Confirm = func(context.Context, Source) error {
		b.shipper.cfg.Confirm = func(context.Context, Source) error { return errors.New("the tenant was deleted") }
		return nil
	}
	_, err := b.shipper.Sync(t.Context())
	require.ErrorContains(t, err, "the tenant was deleted")
	require.Empty(t, blocksOf(t, b.root))
}

func TestAnErasureKeepsTheFormOfABlock(t *testing.T) {
	b := newFormBed(t, exported.Plain, bothForms...)
	b.sync(t)
	require.Equal(t, 1, b.erase(deletionOf(1, "exported_tenant_id", "x", 0, 2*hour)).Rewritten)
	b.requireWritten(bothForms[0], bothForms[2])
}

func TestAnInterruptedImportUploadsEachFormOnce(t *testing.T) {
	testkit.Long(t)
	marked, split := newFormBed(t, exported.Marked, bothForms...), newFormBed(t, exported.Plain, bothForms...)
	marked.sync(t)
	split.sync(t)
	target := importTarget
	target.BlockForms = true
	for name, dir := range map[string]string{"Prometheus": split.sources[0].Dir, "0.5.0": marked.root, "0.6.0": split.root} {
		b := newEraseBed(t)
		receiver := NewImporter(*b.uploads, func(context.Context, ImportTarget) error { return nil }, time.Now)
		blocks, err := FindImports(dir, target, nil)
		require.NoError(t, err)
		for run := range 3 { // each run is interrupted after one upload
			present, err := receiver.Present(t.Context(), b.list().Catalogue(), "a")
			require.NoError(t, err)
			for _, block := range blocks {
				if block.IsIn(present) {
					continue
				}
				require.Less(t, run, 2, name)
				block.Present = present
				_, err := block.Send(t.Context(), func(stream io.Reader) error {
					_, err := receiver.Receive(t.Context(), "a", stream)
					require.NoError(t, err)
					return io.ErrClosedPipe
				})
				require.ErrorIs(t, err, io.ErrClosedPipe)
			}
		}
		b.requireWritten(bothForms...)
	}
}
