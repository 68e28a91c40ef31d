package listing_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// metaBucket is a bucket of meta.json files with its inventory.
type metaBucket struct {
	*objstore.InMemBucket
	t         *testing.T
	inventory *listing.Inventory
	between   func() // called before each pass of a listing but the first; may be nil
}

func newListing(t *testing.T) *metaBucket {
	l := &metaBucket{InMemBucket: objstore.NewInMemBucket(), t: t}
	l.inventory = &listing.Inventory{Bucket: l, Header: shiptest.ListingHeader, Uploads: l.uploads("s1")}
	return l
}

func (l *metaBucket) uploads(store string) *layout.Uploads {
	return &layout.Uploads{Bucket: l.InMemBucket, Cluster: func() string { return "c1" }, Store: store}
}

func (l *metaBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if l.between != nil {
		l.between()
	}
	return l.InMemBucket.Iter(ctx, dir, f, opts...)
}

func (l *metaBucket) put(id ulid.ULID, tenant string, sources ...ulid.ULID) ulid.ULID {
	apitest.Block{
		ID: id, Sources: sources, External: labels.FromStrings("tenant_id", tenant, "receive_replica", "c1"),
		Series: []apitest.BlockSeries{{Chunk: chunks.Meta{MinTime: 1, MaxTime: 9}}},
	}.UploadMeta(l.t, l)
	return id
}

func (l *metaBucket) record(store, tenant string, ids ...ulid.ULID) {
	require.NoError(l.t, l.uploads(store).Note(l.t.Context(), layout.Source{Tenant: tenant, Incarnation: 7}, ids, nil))
}

func (l *metaBucket) catalogue() *catalogue.Catalogue {
	require.NoError(l.t, l.inventory.List(l.t.Context()))
	require.NoError(l.t, l.inventory.Count(l.t.Context()))
	return l.inventory.Catalogue()
}

func TestABlockIsOwnOnlyIfTheNodesUploadedAllItsSources(t *testing.T) {
	l := newListing(t)
	first, second, imported, foreign := ulid.Make(), ulid.Make(), ulid.Make(), ulid.Make()
	l.record("s1", "a", first)
	l.record("s1-imported", "a", imported)
	own, mixed, shared := l.put(ulid.Make(), "a", first, second), l.put(ulid.Make(), "a", first, imported), l.put(ulid.Make(), "a", first, foreign)
	require.Zero(t, l.catalogue().Find("a", own).Owner)
	l.record("s2", "a", second) // a record can follow its block
	c := l.catalogue()
	for id, want := range map[ulid.ULID]catalogue.Block{own: {Owner: 7}, mixed: {Owner: 7, Imported: true}, shared: {}} {
		b := c.Find("a", id)
		require.Equal(t, want, catalogue.Block{Owner: b.Owner, Imported: b.Imported, CoveredBy: b.CoveredBy})
	}
}

func TestMarkedAndSupersededBlocksDoNotCount(t *testing.T) {
	l := newListing(t)
	first, late, second := l.put(ulid.Make(), "a"), l.put(ulid.Make(), "a"), l.put(ulid.Make(), "a")
	compacted := l.put(ulid.Make(), "a", first, second)
	requireBytes := func(live ...ulid.ULID) {
		c, want := l.catalogue(), int64(0)
		for _, id := range live {
			want += c.Find("a", id).Bytes
		}
		require.Equal(t, want, *l.inventory.Bytes("a"))
	}
	requireBytes(compacted, late)
	require.NoError(t, l.Upload(t.Context(), compacted.String()+"/"+layout.DeletionMark, strings.NewReader("{}")))
	requireBytes(first, second, late)
}

func TestACompactionDuringAListingHidesNoSamples(t *testing.T) {
	l := newListing(t)
	input, output := l.put(ulid.Make(), "a"), ulid.Make()
	compact := func(from, to ulid.ULID) {
		l.put(to, "a", input)
		require.NoError(t, l.Delete(t.Context(), from.String()+"/"+layout.MetaName))
	}
	l.between = sync.OnceFunc(func() { compact(input, output) })
	require.NotNil(t, l.catalogue().Find("a", output))

	l.between = nil
	l.inventory.Clear()
	require.NoError(t, l.inventory.List(t.Context()))
	compact(output, ulid.Make())
	require.ErrorIs(t, l.inventory.Count(t.Context()), layout.ErrRelist)
}

func TestABlockThatIsUploadedAgainForAnotherTenantBelongsToThatTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListing(t)
		id := l.put(ulid.Make(), "trial")
		l.record("s1-imported", "trial", id)
		before := l.catalogue()
		time.Sleep(time.Minute)
		l.put(id, "a")
		p := &listing.Purger{Bucket: l, Uploads: l.inventory.Uploads, Inventory: l.inventory}
		expired, err := p.ApplyRetention(t.Context(), listing.Retention{Tenant: "trial", Incarnation: 7, Limit: func(time.Time) int64 { return 100 }})
		require.NoError(t, err)
		purged, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "trial", Through: 7}, nil)
		require.NoError(t, err)
		require.Zero(t, expired.New+purged.Marked)

		l.inventory.Clear()
		l.inventory.Resume(before)
		require.True(t, l.catalogue().Find("a", id).IsLive())
	})
}

func TestACorruptUploadRecordAffectsOnlyItsBlocks(t *testing.T) {
	l := newListing(t)
	id := l.put(ulid.Make(), "a")
	l.record("s1", "a", id)
	require.NoError(t, l.Upload(t.Context(), "muster/uploads/c1/a/7/s0/"+id.Timestamp().UTC().Format(layout.MonthLayout)+".json", strings.NewReader("{")))
	require.EqualValues(t, 7, l.catalogue().Find("a", id).Owner)
}
