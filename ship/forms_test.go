package ship_test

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
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
	"github.com/muster-metrics/muster/tsdb/exported"
)

var bothForms = []labels.Labels{
	labels.FromStrings("__name__", "m", "tenant_id", "x"),
	labels.FromStrings("__name__", "m", "exported_tenant_id", "x"),
	labels.FromStrings("__name__", "m", "exported_tenant_id", "y"),
}

// newFormBed returns a bed whose shipper has a waiting block with the given series.
func newFormBed(t *testing.T, series ...labels.Labels) jobtest.EraseBed {
	b := jobtest.NewEraseBed(t)
	b.Sources = []layout.Source{shiptest.ImportTarget.Source()}
	b.Sources[0].Dir = t.TempDir()
	b.Shipper.Config().Uploads = b.Uploads
	WriteOwn(t, b.Sources[0].Dir, series...)
	return b
}

// requireWritten checks that the live blocks are recorded, have the StoreAPI's labels, and restore to the series.
func requireWritten(b jobtest.EraseBed, series ...labels.Labels) {
	var got, want []string
	names := exported.NamesOf(shiptest.ImportTarget.Source().Labels)
	for _, listed := range b.List().Catalogue().Of("a") {
		if !listed.IsLive() {
			continue
		}
		require.EqualValues(b.T, 1, listed.Owner)
		require.True(b.T, listed.Form.IsExact() && listed.Form.Unmarked)
		block, err := promtsdb.OpenBlock(nil, filepath.Join(b.Root, listed.ID.String()), nil, nil)
		require.NoError(b.T, err)
		defer block.Close()
		require.Equal(b.T, block.Meta().Stats.NumSeries*shiptest.Samples, block.Meta().Stats.NumSamples)
		q, err := promtsdb.NewBlockQuerier(block, 0, math.MaxInt64)
		require.NoError(b.T, err)
		defer q.Close()
		for set := q.Select(b.T.Context(), true, nil, exported.Having("__name__")...); set.Next(); {
			written := names.Restore(set.At().Labels(), listed.Form, nil)
			shown := labels.NewBuilder(written)
			names.Rename(shown)
			require.Equal(b.T, shown.Labels().String(), set.At().Labels().String())
			got = append(got, written.String())
		}
	}
	for _, ls := range series {
		want = append(want, ls.String())
	}
	require.ElementsMatch(b.T, want, got)
}

// labelMixes returns a series for each subset of the names that matter for renaming and sorting.
func labelMixes() []labels.Labels {
	names := []string{"A", "__written_names__", "a", "exported_exported_tenant_id", "exported_receive_replica", "exported_tenant_id", "receive_replica", "tenant_id"}
	var all []labels.Labels
	for mix := range 1 << len(names) {
		b := labels.NewBuilder(labels.FromStrings("__name__", "m"))
		for i, name := range names {
			if mix>>i&1 == 1 {
				b.Set(name, "0,0")
			}
		}
		all = append(all, b.Labels())
	}
	return all
}

func TestFormsRestoreEveryMixOfLabels(t *testing.T) {
	b := newFormBed(t, labelMixes()...)
	b.Sync(t)
	requireWritten(b, labelMixes()...)
}

func TestAFullDiskStillUploadsOneBlockPerForm(t *testing.T) {
	b := newFormBed(t, bothForms...)
	b.Shipper.Config().CheckSpace = func(int64) error { return errors.New("disk is full") }
	b.Sync(t)
	require.Len(t, shiptest.BlocksOf(t, b.Root), 2)
	requireWritten(b, bothForms...)
}

func TestAMergeKeepsTheWrittenNamesOfAnotherMembersSeries(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 2)
	for i, n := range c.Nodes {
		WriteOwn(t, n.Src.Dir, bothForms[i])
	}
	_, err := c.Nodes[0].Sync(t.Context())
	require.NoError(t, err)
	var origins []exported.Origin
	for _, id := range shiptest.BlocksOf(t, c.Root()) {
		origins = append(origins, catalogue.FormOf(id).Origins[1])
	}
	require.ElementsMatch(t, []exported.Origin{exported.Last, exported.Kept}, origins)
}

func TestAWindowWaitsUntilAllItsFormsAreUploaded(t *testing.T) {
	b := newFormBed(t, bothForms...)
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && strings.HasSuffix(name, layout.IndexName) && b.Bucket.Count(layout.MetaName) > 0 {
			return io.ErrClosedPipe
		}
		return nil
	}
	_, err := b.Shipper.Sync(t.Context())
	require.ErrorIs(t, err, io.ErrClosedPipe)
	require.EqualValues(t, 1, b.Shipper.Pending())
	b.Bucket.Refuse = nil
	b.Sync(t)
	requireWritten(b, bothForms...)
}

func TestNoFormIsUploadedForATenantThatWasDeletedBeforeItsRecord(t *testing.T) {
	b := newFormBed(t, bothForms...)
	b.Shipper.Config().Confirm = func(context.Context, layout.Source) error {
		b.Shipper.Config().Confirm = func(context.Context, layout.Source) error { return errors.New("the tenant was deleted") }
		return nil
	}
	_, err := b.Shipper.Sync(t.Context())
	require.ErrorContains(t, err, "the tenant was deleted")
	require.Empty(t, shiptest.BlocksOf(t, b.Root))
}

func TestAnErasureKeepsTheFormOfABlock(t *testing.T) {
	b := newFormBed(t, bothForms...)
	b.Sync(t)
	require.Equal(t, 1, b.Erase(shiptest.DeletionOf(1, "exported_tenant_id", "x", 0, 2*shiptest.Hour)).Rewritten)
	requireWritten(b, bothForms[0], bothForms[2])
}

// markedBucket returns the directory of a bucket with a block in the form that release 0.5.0 uploaded.
func markedBucket(t *testing.T, series ...labels.Labels) string {
	b, src := shiptest.NewBed(t, "a"), shiptest.ImportTarget.Source()
	var marked []labels.Labels
	for _, ls := range series {
		builder := labels.NewBuilder(ls)
		exported.NamesOf(src.Labels).RenameExactly(builder)
		marked = append(marked, builder.Labels())
	}
	id := WriteOwn(t, b.Sources[0].Dir, marked...)
	block := b.Sources[0].BlocksIn(layout.Window{MaxTime: math.MaxInt64})[0]
	m, err := layout.MetaOf(block, catalogue.WithForm(id, exported.Marked), src.Labels, time.Now())
	require.NoError(t, err)
	_, err = layout.Upload(t.Context(), b.Bucket, layout.FilesIn(block.Dir), m, func(*layout.Meta) error { return nil })
	require.NoError(t, err)
	return b.Root
}

func TestAnInterruptedImportUploadsEachFormOnce(t *testing.T) {
	testkit.Long(t)
	split, target := newFormBed(t, bothForms...), shiptest.ImportTarget
	split.Sync(t)
	for name, dir := range map[string]string{"Prometheus": split.Sources[0].Dir, "0.5.0": markedBucket(t, bothForms...), "0.6.0": split.Root} {
		b := jobtest.NewEraseBed(t)
		receiver := importer.NewImporter(*b.Uploads, func(context.Context, layout.ImportTarget) error { return nil }, time.Now)
		blocks, err := importer.FindImports(dir, target, nil)
		require.NoError(t, err)
		for run := range 3 { // each run is interrupted after one upload
			present, err := receiver.Present(t.Context(), b.List().Catalogue(), "a")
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
		requireWritten(b, bothForms...)
	}
}
