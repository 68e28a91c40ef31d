package cleaner

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestTenantsWithSimilarNamesAreNotMarked(t *testing.T) {
	f := newFixture(t)
	// These tenants must keep their blocks. They are older than the tenant that is deleted, so the purge
	// cannot rule them out by their creation revision, only by their names.
	for _, live := range []string{"team", "team-a-1", "team-ab"} {
		f.putBlock(live, "n1", f.upload(live))
		f.putBlock(live, "n1")
	}
	records := f.uploadRecords()
	block := f.upload("team-a")
	f.advance(time.Minute)
	f.Apply(&clusterpb.DeleteTenant{Id: "team-a", Now: true, Replicas: []string{"n1"}})
	p := f.newPurger("n1")
	for range 2 {
		f.run(p)
		f.requireMarked(block)
		f.advance(p.cfg.RecheckFor)
	}
	require.Nil(t, f.State().Purge("team-a"))
	require.Equal(t, records, f.uploadRecords())
}

func TestARecreatedTenantThatCanBeRestoredIsNotMarked(t *testing.T) {
	f := newFixture(t)
	first := f.upload("a")
	f.deleteNow("a")
	f.advance(time.Minute)
	second := f.upload("a")
	f.Apply(&clusterpb.DeleteTenant{Id: "a"})
	p := f.newPurger("n1")
	f.run(p)
	f.requireMarked(first)

	f.deleteNow("a")
	f.run(p)
	f.requireMarked(first, second)
}

func TestTheUploadRecordsOfAnotherClusterAreKept(t *testing.T) {
	f := newFixture(t)
	own := f.upload("a")
	f.putBlock("a", "n1", own, f.uploadFrom("other", "a", f.State().Tenant("a").GetIncarnation())) // a block compacted from blocks of this cluster and of another cluster
	f.deleteNow("a")
	p := f.newPurger("n1")
	f.run(p)
	f.advance(p.cfg.RecheckFor)
	f.run(p)
	require.Nil(t, f.State().Purge("a"))
	f.requireMarked(own)
	require.Equal(t, 1, f.uploadRecords())
}

// hookedCluster runs a hook before each proposal.
type hookedCluster struct {
	*fakeCluster
	beforePropose func()
}

func (c hookedCluster) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	c.beforePropose()
	return c.fakeCluster.Propose(ctx, cmd)
}

func TestAReportDoesNotCompleteALaterPurge(t *testing.T) {
	f := newFixture(t)
	first := f.upload("a")
	f.deleteNow("a")
	second := f.upload("a")
	p := f.newPurger("n1")
	p.cfg.Cluster = hookedCluster{f.fakeCluster, func() { f.deleteNow("a") }}
	f.run(p)
	f.requireMarked(first)
	require.Zero(t, f.State().Purge("a").GetMarkedMs())

	p.cfg.Cluster = f.fakeCluster
	f.run(p)
	f.requireMarked(first, second)
}

// A re-created tenant cannot upload until the blocks of the deleted tenant with the same name are
// marked for deletion. That marking must not be delayed by failures while the bucket is rechecked for
// new blocks of a tenant that was deleted earlier.
func TestNewPurgesRunBeforeRechecks(t *testing.T) {
	f := newFixture(t)
	a, b := f.upload("a"), f.upload("b")
	f.deleteNow("a")
	p := f.newPurger("n1")
	f.run(p)
	f.bucket.failUploads.Store(new(f.putBlock("a", "n1", a).String()))
	f.advance(p.cfg.RecheckInterval)
	f.deleteNow("b")
	require.ErrorIs(t, p.runDue(t.Context(), f.now), errBucket)
	f.requireMarked(a, b)
}

func TestALeaderWithoutABucketLeavesThePurgeToTheWorker(t *testing.T) {
	f := newFixture(t)
	block := f.upload("a")
	f.deleteNow("a")
	f.healths = []*clusterpb.Health{liveMember("n1", false), liveMember("n2", true)}
	leader := f.newPurger("n1")
	leader.cfg.Marker = nil
	f.run(leader)
	require.Zero(t, f.proposals)
	f.run(f.newPurger("n2"))
	f.requireMarked(block)
}
