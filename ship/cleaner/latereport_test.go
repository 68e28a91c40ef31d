package cleaner

import (
	"context"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// listWithoutN2 lists the bucket while n2 is down. Whenever n2 responds later, it reports a block that the bucket lacks.
func listWithoutN2(t *testing.T, responds func() bool) (*fixture, *Cleaner) {
	f := newFixture(t)
	f.PutTenant("a")
	f.healths = append(f.healths, liveMember("n2", true))
	p := f.newPurger("n1")
	now := f.now.UnixMilli()
	lost := catalogue.Block{ID: ulid.Make(), Tenant: "a", Owner: f.State().Tenant("a").GetIncarnation(), MinTime: now - 1, MaxTime: now}
	p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport {
		all := map[string]*ship.UploadReport{"n1": {}, "n2": nil}
		if f.now.UnixMilli() > now && responds() {
			all["n2"] = &ship.UploadReport{Uploads: []catalogue.Block{lost}, UntilMs: f.now.UnixMilli()}
		}
		return all
	}
	f.run(p)
	return f, p
}

func TestALateReportOfAnImpairedMemberIsAudited(t *testing.T) {
	f, p := listWithoutN2(t, func() bool { return true })
	f.healths[1].Impaired = &clusterpb.Impairment{Cause: health.CauseLink, Reason: "cannot reach n3"}
	for range 14 {
		f.advance(minAuditInterval)
		f.run(p)
	}
	require.Len(t, p.cfg.Catalogue.Latest().LossesOf("a"), 1)
}

func TestTheReportThatCausesAListingIsAudited(t *testing.T) {
	calls, listings := 0, 0
	f, p := listWithoutN2(t, func() bool { calls++; return calls%2 == 1 })
	for range 14 {
		f.advance(minAuditInterval)
		f.run(p)
		if p.listedAt.Equal(f.now) {
			listings++
		}
	}
	require.Len(t, p.cfg.Catalogue.Latest().LossesOf("a"), 1, "after %d listings", listings)
}

func TestAMoveIsCheckedOnceAllMembersHaveReportedAllUploads(t *testing.T) {
	f := newFixture(t)
	f.healths = append(f.healths, liveMember("n2", true))
	p := f.newPurger("n1")
	moveTo := func(location string) string {
		for _, h := range f.healths {
			h.Report.Catalogue = &clusterpb.CatalogueStatus{Claim: &clusterpb.ClaimStatus{Location: location}}
		}
		return health.BucketLocations(f.healths)
	}
	checkedWith := func(report *ship.UploadReport) string {
		p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport {
			return map[string]*ship.UploadReport{"n1": {}, "n2": report}
		}
		f.advance(minAuditInterval)
		f.run(p)
		require.Equal(t, f.now, p.listedAt)
		return p.cfg.Catalogue.Latest().Locations
	}
	former := moveTo("former")
	require.Equal(t, former, checkedWith(nil))
	next := moveTo("next")
	require.NotEqual(t, former, next)
	require.Equal(t, former, checkedWith(nil))
	require.Equal(t, former, checkedWith(&ship.UploadReport{Truncated: true}))
	require.Equal(t, next, checkedWith(&ship.UploadReport{}))
	require.Equal(t, moveTo("former"), checkedWith(&ship.UploadReport{}), "the move is reverted")
}

func TestAListingIsRepeatedWhenASilentMemberHasLeft(t *testing.T) {
	f, p := listWithoutN2(t, func() bool { return false })
	f.healths = f.healths[:1]
	p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport {
		return map[string]*ship.UploadReport{"n1": {}}
	}
	for _, lists := range []bool{true, false} {
		f.advance(minAuditInterval)
		f.run(p)
		require.Equal(t, lists, p.listedAt.Equal(f.now))
	}
}

func TestMembersThatRespondInTurnsAreEachAuditedOnce(t *testing.T) {
	f := newFixture(t)
	owner := f.PutTenant("a")
	f.healths = append(f.healths, liveMember("n2", true), liveMember("n3", true))
	p := f.newPurger("n1")
	turn := 0
	var uploads [2][]catalogue.Block
	p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport {
		all := map[string]*ship.UploadReport{"n1": {}, "n2": nil, "n3": nil}
		all[[]string{"n2", "n3"}[turn]] = &ship.UploadReport{Uploads: uploads[turn], UntilMs: f.now.UnixMilli()}
		return all
	}
	for _, location := range []string{"former", "next"} {
		for _, h := range f.healths {
			h.Report.Catalogue = &clusterpb.CatalogueStatus{Claim: &clusterpb.ClaimStatus{Location: location}}
		}
		for i := range uploads {
			uploads[i] = []catalogue.Block{{ID: ulid.Make(), Tenant: "a", Owner: owner, MaxTime: f.now.UnixMilli()}}
		}
		listings := 0
		for minute := range 14 {
			turn = minute % 2
			f.advance(minAuditInterval)
			f.run(p)
			if p.listedAt.Equal(f.now) {
				listings++
			}
		}
		require.LessOrEqual(t, listings, 3, "one for each member, and one that looks for the lost blocks again")
		require.Equal(t, health.BucketLocations(f.healths), p.cfg.Catalogue.Latest().Locations)
	}
	require.Len(t, p.cfg.Catalogue.Latest().LossesOf("a"), 4)
}
