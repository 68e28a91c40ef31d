package listing_test

import (
	"context"
	"io"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// wrongOnce responds to the first request for an object with a page or, if that is empty, with 404.
type wrongOnce struct {
	objstore.Bucket
	object, page string
	done         atomic.Bool
}

func (b *wrongOnce) isDue(name string) bool { return name == b.object && !b.done.Swap(true) }

func (b *wrongOnce) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	switch {
	case !b.isDue(name):
		return b.Bucket.Get(ctx, name)
	case b.page == "":
		return b.Bucket.Get(ctx, "no-route")
	}
	return io.NopCloser(strings.NewReader(b.page)), nil
}

func (b *wrongOnce) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if b.isDue(name) {
		name = "no-route"
	}
	return b.Bucket.Attributes(ctx, name)
}

func firstMarked(b jobtest.EraseBed) catalogue.Block {
	for _, block := range b.List().Catalogue().Of("a") {
		if block.Marked {
			return block
		}
	}
	b.T.Fatal("no block is marked")
	return catalogue.Block{}
}

func TestOne404DoesNotReleaseTheInputOfADamagedReplacement(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	b.FlipChunkBit(b.OnlyLive().ID)
	s := jobtest.SweeperOf(b.List())
	for _, id := range b.Stored() {
		s.Purger.Bucket = &wrongOnce{Bucket: b.Bucket, object: path.Join(id.String(), layout.MetaName)}
		require.Zero(t, s.Sweep(t.Context()).Deleted, "the only good copy is deleted")
	}
}

func TestOne404DoesNotProveAnErasure(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	id := b.Put(shiptest.SecretBlock(t, false))
	require.NoError(t, os.Remove(b.PathOf(id, layout.MetaName)))
	proxy := &wrongOnce{Bucket: b.Bucket, object: path.Join(id.String(), layout.IndexName)}
	got, err := jobtest.NewEraser(proxy, t.TempDir()).Erase(t.Context(), jobtest.ErasureOf(shiptest.SecretDeletion))
	require.NoError(t, err)
	require.True(t, proxy.done.Load())
	require.False(t, got.Proves(shiptest.SecretDeletion))

	require.NoError(t, os.Remove(b.PathOf(id, layout.IndexName)))
	require.True(t, b.Erase(shiptest.SecretDeletion).Proves(shiptest.SecretDeletion))
}

func TestAnUnparsableMarkIsReadAgain(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	id := firstMarked(b).ID
	n := &listing.Inventory{
		Bucket: &wrongOnce{Bucket: b.Bucket, object: path.Join(id.String(), layout.DeletionMark), page: "<p>Back soon"},
		Header: catalogue.Header{Cluster: shiptest.ImportTarget.Cluster, Instance: 1, Labels: shiptest.ImportTarget.Labels},
	}
	for _, known := range []bool{false, true} {
		require.NoError(t, n.List(t.Context()))
		require.NoError(t, n.Count(t.Context()))
		require.Equal(t, known, !n.Catalogue().Find("a", id).Mark.Replacement.IsZero())
	}
}

func TestAnAuditChecksAMissingFileTwice(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	id := b.Put(shiptest.SecretBlock(t, false))
	proxy := &wrongOnce{Bucket: b.Bucket, object: path.Join(id.String(), layout.IndexName)}
	n := b.List()
	n.Bucket = proxy
	damage, err := listing.DamageOf(t.Context(), n, &catalogue.Block{ID: id})
	require.NoError(t, err)
	require.True(t, proxy.done.Load())
	require.Empty(t, damage)

	require.NoError(t, os.Remove(b.PathOf(id, layout.IndexName)))
	damage, err = listing.DamageOf(t.Context(), n, &catalogue.Block{ID: id})
	require.NoError(t, err)
	require.Contains(t, damage, layout.IndexName)
}
