package cleaner

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/recheck"
)

// In a move to another bucket, a new leader lists it while the former leader restarts. Only that node knows of its last upload.
func TestAListingIsRepeatedWhenAMissingMemberReports(t *testing.T) {
	f := newFixture(t)
	f.PutTenant("a")
	f.healths = append(f.healths, liveMember("n2", true))
	p := f.newPurger("n1")
	var report *ship.UploadReport
	p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport {
		return map[string]*ship.UploadReport{"n1": {}, "n2": report}
	}
	listsAgain := func() bool {
		f.advance(minAuditInterval)
		f.run(p)
		return p.listedAt.Equal(f.now)
	}
	f.run(p)
	require.False(t, listsAgain(), "n2 still does not report")

	now := f.now.UnixMilli()
	lost := catalogue.Block{ID: ulid.Make(), Tenant: "a", Owner: f.State().Tenant("a").GetIncarnation(), MinTime: now - 1, MaxTime: now}
	report = &ship.UploadReport{Uploads: []catalogue.Block{lost}, UntilMs: now}
	require.True(t, listsAgain())
	require.Len(t, p.cfg.Catalogue.Latest().LossesOf("a"), 1)
	require.False(t, listsAgain(), "the listing had all reports")
}

// pagedBucket responds to a number of reads of meta.json with a page.
type pagedBucket struct {
	*faultyBucket
	pages int
}

func (b *pagedBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if b.pages > 0 && strings.HasSuffix(name, "meta.json") {
		b.pages--
		return io.NopCloser(strings.NewReader("<p>Back soon")), nil
	}
	return b.faultyBucket.Get(ctx, name)
}

func TestAListingWithNewFaultsIsRepeated(t *testing.T) {
	for pages, want := range map[int][]int{1: {0, 0}, 2: {1, 0}, 100: {1, 1}} {
		f := newFixture(t)
		f.putBlock("a", "n1")
		p := f.newPurger("n1")
		p.cfg.Marker.Inventory.Bucket = &pagedBucket{f.bucket, pages}
		p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport { return nil }
		for _, damaged := range want {
			f.run(p)
			require.Len(t, p.cfg.Catalogue.Latest().Damaged, damaged, "%d pages", pages)
			f.advance(recheck.Delay)
		}
		f.run(p)
		require.NotEqual(t, f.now, p.listedAt, "a known fault causes no further listing")
	}
}

// slowListings takes ten minutes to list the blocks.
type slowListings struct{ objstore.Bucket }

func (b slowListings) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	time.Sleep(10 * time.Minute)
	return b.Bucket.IterWithAttributes(ctx, dir, f, opts...)
}

func TestASlowListingWithNewFaultsIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.upload("a")
		p := f.newPurger("n1")
		p.cfg.Marker.Inventory.Bucket = slowListings{&pagedBucket{f.bucket, 100}}
		p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport { return nil }
		for range 3 {
			f.now = time.Now()
			f.run(p)
		}
		require.NotNil(t, p.cfg.Catalogue.Latest())
		require.Len(t, p.cfg.Catalogue.Latest().Damaged, 1)
	})
}
