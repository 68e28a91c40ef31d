package ship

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

func (b eraseBed) firstMarked() catalogue.Block {
	for _, block := range b.list().Catalogue().Of("a") {
		if block.Marked {
			return block
		}
	}
	b.t.Fatal("no block is marked")
	return catalogue.Block{}
}

func TestOne404DoesNotReleaseTheInputOfADamagedReplacement(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	b.flipChunkBit(b.onlyLive().ID)
	s := sweeperOf(b.list())
	for _, id := range b.stored() {
		s.Purger.Bucket = &wrongOnce{Bucket: b.bucket, object: path.Join(id.String(), metaName)}
		require.Zero(t, s.Sweep(t.Context()).Deleted, "the only good copy is deleted")
	}
}

func TestOne404DoesNotProveAnErasure(t *testing.T) {
	b := newEraseBed(t)
	id := b.put(secretBlock(t, false))
	require.NoError(t, os.Remove(b.pathOf(id, metaName)))
	proxy := &wrongOnce{Bucket: b.bucket, object: path.Join(id.String(), indexName)}
	got, err := newEraser(proxy, t.TempDir()).Erase(t.Context(), erasureOf(secretDeletion))
	require.NoError(t, err)
	require.True(t, proxy.done.Load())
	require.False(t, got.Proves(secretDeletion))

	require.NoError(t, os.Remove(b.pathOf(id, indexName)))
	require.True(t, b.erase(secretDeletion).Proves(secretDeletion))
}

func TestAnUnparsableMarkIsReadAgain(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	id := b.firstMarked().ID
	n := &Inventory{
		Bucket: &wrongOnce{Bucket: b.bucket, object: path.Join(id.String(), deletionMark), page: "<p>Back soon"},
		Header: catalogue.Header{Cluster: importTarget.Cluster, Instance: 1, Labels: importTarget.Labels},
	}
	for _, known := range []bool{false, true} {
		require.NoError(t, n.List(t.Context()))
		require.NoError(t, n.Count(t.Context()))
		require.Equal(t, known, !n.Catalogue().Find("a", id).Mark.Replacement.IsZero())
	}
}

func TestAnAuditChecksAMissingFileTwice(t *testing.T) {
	b := newEraseBed(t)
	id := b.put(secretBlock(t, false))
	proxy := &wrongOnce{Bucket: b.bucket, object: path.Join(id.String(), indexName)}
	a := tenantAudit{inventory: b.list()}
	a.inventory.Bucket = proxy
	damage, err := a.damageOf(t.Context(), &catalogue.Block{ID: id})
	require.NoError(t, err)
	require.True(t, proxy.done.Load())
	require.Empty(t, damage)

	require.NoError(t, os.Remove(b.pathOf(id, indexName)))
	damage, err = a.damageOf(t.Context(), &catalogue.Block{ID: id})
	require.NoError(t, err)
	require.Contains(t, damage, indexName)
}
