package ingest

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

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
	claimed []uint64 // one hash per entry of the request's wire.Descriptions; 0 once the entry is stored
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
	for _, s := range [][]byte{m.Family, m.Help, m.Unit, m.Tenant} {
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

// storeMetadata stores the new metadata of a request, each entry in the tenant of its series, and returns the number
// of metric families that did not reach a quorum. The home argument is the tenant that sent the request.
func (i *Ingester) storeMetadata(ctx context.Context, home string, b *batch) int {
	if len(b.wire.Descriptions.Series) == 0 {
		return 0
	}
	entriesOf := map[string][]int{}
	for k, tenant := range b.wire.Descriptions.Tenants {
		tenant = cmp.Or(tenant, home)
		entriesOf[tenant] = append(entriesOf[tenant], k)
	}
	return i.storeMetadataByTenant(ctx, home, b, entriesOf)
}

// storeMetadataByTenant stores the entries with the given indexes in each tenant that the request may write to. It
// creates no tenant, because the metadata will be sent again after samples have created it.
func (i *Ingester) storeMetadataByTenant(ctx context.Context, home string, b *batch, entriesOf map[string][]int) int {
	v := i.fence.WriteView()
	var deferred atomic.Int64
	var g errgroup.Group
	g.SetLimit(maxTenantLookups)
	for tenant, entries := range entriesOf {
		if !v.Knows(tenant) {
			continue
		}
		g.Go(func() error {
			if tenant == home || v.Admit == nil || v.Admit(ctx, home, tenant) == nil {
				deferred.Add(int64(i.writeMetadata(ctx, v, tenant, b, entries)))
			}
			return nil
		})
	}
	_ = g.Wait()
	return int(deferred.Load())
}

// writeMetadata sends the metadata entries with the given indexes to a tenant's replicas, and returns the number of
// entries that did not reach a quorum.
func (i *Ingester) writeMetadata(ctx context.Context, v *view.View, tenant string, b *batch, entries []int) (deferred int) {
	d := &b.wire.Descriptions
	size := 0
	for _, k := range entries {
		size += int(d.Series[k].End - d.Series[k].Start)
	}
	frames := pool.Get(size)
	defer frames.Release()
	series := make([]wire.Series, len(entries))
	for n, k := range entries {
		s := d.Series[k]
		start := len(frames.B)
		frames.B = append(frames.B, d.Frames[s.Start:s.End]...)
		series[n] = wire.Series{Hash: s.Hash, Start: uint32(start), End: uint32(len(frames.B)), First: uint32(n), Samples: 1}
	}
	t, _ := v.Tenant(tenant)
	r := i.writer.Write(ctx, quorum.Request{
		ID: tenant, Tenant: t, View: v, Batch: &wire.Batch{Frames: frames.B, Series: series, Samples: len(series)}, Frames: frames,
	})
	if r.Deferred == 0 {
		for _, k := range entries {
			b.metadata.claimed[k] = 0 // prevents release from removing the stored metadata from the cache
		}
	}
	i.Account.Metadata("stored", r.Stored)
	i.Account.Metadata("failed", len(series)-r.Stored)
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
