package ingest

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ring"
)

const (
	// metadataCacheSlots is the number of entries in the metadata cache, which limits it to 256
	// KiB. Evicted metadata is sent to the replicas again.
	metadataCacheSlots = 1 << 15
	// metadataCacheTime is how long a cache entry is valid. After that the metadata is stored
	// again, so that it reaches replicas that were down or have taken over the slot.
	metadataCacheTime = 10 * time.Minute
)

// metadataCache remembers recently stored metadata. Remote write 2.0 senders send metadata with
// every series, and 1.0 senders once a minute. Nearly all of it is already cached and costs only
// one hash.
type metadataCache struct {
	seed  maphash.Seed
	slots [metadataCacheSlots]atomic.Uint64
}

func newMetadataCache() *metadataCache { return &metadataCache{seed: maphash.MakeSeed()} }

// metadataClaims tracks the metadata cache entries that one request has added, so that they can be
// removed if the metadata is not stored.
type metadataClaims struct {
	cache   *metadataCache
	hash    maphash.Hash
	salt    [16]byte
	claimed []uint64
}

// claims returns a tracker for the cache entries that one request of a tenant adds. The tenant's
// entries become invalid when it is recreated or assigned to another ring, and after
// metadataCacheTime.
func (t *metadataCache) claims(id string, of view.Tenant, now time.Time) *metadataClaims {
	l := &metadataClaims{cache: t}
	l.hash.SetSeed(t.seed)
	tenant := ring.TenantHash(id)
	// The tenant's hash offsets the expiry time, so that the cache entries of different tenants do
	// not expire together.
	round := (now.UnixNano() + int64(tenant%uint64(metadataCacheTime))) / int64(metadataCacheTime)
	binary.LittleEndian.PutUint64(l.salt[:], tenant^uint64(round)*0x9e3779b97f4a7c15)
	binary.LittleEndian.PutUint64(l.salt[8:], max(of.Incarnation, of.Routed))
	return l
}

// claim adds m to the cache and reports whether it was missing and therefore has to be stored.
func (l *metadataClaims) claim(m wire.Metadata) bool {
	h := &l.hash
	h.Reset()
	_, _ = h.Write(l.salt[:])
	_ = h.WriteByte(m.Type)
	for _, s := range [][]byte{m.Family, m.Help, m.Unit} {
		_, _ = h.Write(s)
		_ = h.WriteByte(0xff) // 0xff separates the fields, because UTF-8 text never contains it
	}
	sum := h.Sum64() | 1
	slot := &l.cache.slots[sum/2%metadataCacheSlots]
	if slot.Load() == sum {
		return false
	}
	slot.Store(sum)
	l.claimed = append(l.claimed, sum)
	return true
}

// release removes the entries that a request added to the metadata cache, unless the metadata was
// stored.
func (l *metadataClaims) release() {
	for _, sum := range l.claimed {
		l.cache.slots[sum/2%metadataCacheSlots].CompareAndSwap(sum, 0)
	}
}

// storeMetadata stores the new metadata of a request and returns the number of metric families that
// did not reach a quorum. It does not create the tenant, because the metadata will be sent again
// after samples have created it.
func (i *Ingester) storeMetadata(ctx context.Context, tenant string, b *batch) (deferred int) {
	d, v := &b.wire.Descriptions, i.fence.WriteView()
	t, known := v.Tenant(tenant)
	if len(d.Series) == 0 || !known {
		return 0
	}
	frames := pool.Get(len(d.Frames))
	defer frames.Release()
	frames.B = append(frames.B, d.Frames...)
	r := i.writer.Write(ctx, quorum.Request{
		ID: tenant, Tenant: t, View: v, Batch: &wire.Batch{Frames: frames.B, Series: d.Series, Samples: len(d.Series)}, Frames: frames,
	})
	if r.Deferred == 0 {
		b.metadata.claimed = nil // prevents release from removing the stored metadata from the cache
	}
	i.Account.Metadata("stored", r.Stored)
	i.Account.Metadata("failed", len(d.Series)-r.Stored)
	return r.Deferred
}

// answerToMetadata returns the status and body of the response to a request that contained only
// metadata.
func answerToMetadata(deferred int) (status int, text string) {
	if deferred == 0 {
		return http.StatusNoContent, ""
	}
	return http.StatusServiceUnavailable, fmt.Sprintf("metadata of %d metric families did not reach a quorum of replicas: retry the request\n", deferred)
}
