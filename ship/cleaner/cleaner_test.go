package cleaner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
)

// fakeCluster is a control state with a configurable leader and health reports.
type fakeCluster struct {
	*statetest.Cluster
	leader     string
	healths    []*clusterpb.Health
	proposeErr error
	proposals  int
}

func (c *fakeCluster) Leader() (string, bool)      { return c.leader, c.leader != "" }
func (c *fakeCluster) Health() []*clusterpb.Health { return c.healths }

func (c *fakeCluster) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	if c.proposeErr != nil {
		return nil, c.proposeErr
	}
	c.proposals++
	return c.Cluster.Propose(ctx, cmd)
}

func liveMember(name string, hasBucket bool) *clusterpb.Health {
	return &clusterpb.Health{Report: &clusterpb.Report{Node: name, HasBucket: hasBucket}}
}

// faultyBucket fails the uploads of objects whose names start with failUploads, if that is set.
type faultyBucket struct {
	*objstore.InMemBucket
	failUploads atomic.Pointer[string]
	failDeletes bool
}

var errBucket = errors.New("injected bucket failure")

func (b *faultyBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if prefix := b.failUploads.Load(); prefix != nil && strings.HasPrefix(name, *prefix) {
		return errBucket
	}
	return b.InMemBucket.Upload(ctx, name, r, opts...)
}

func (b *faultyBucket) Delete(ctx context.Context, name string) error {
	if b.failDeletes {
		return errBucket
	}
	return b.InMemBucket.Delete(ctx, name)
}

// fixture is a cluster led by n1, with a bucket and a manual clock.
type fixture struct {
	*fakeCluster
	t      *testing.T
	now    time.Time
	bucket *faultyBucket
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, now: time.Now(), bucket: &faultyBucket{InMemBucket: objstore.NewInMemBucket()}}
	f.fakeCluster = &fakeCluster{Cluster: statetest.New(t, f.clock, nil), leader: "n1", healths: []*clusterpb.Health{liveMember("n1", true)}}
	return f
}

func (f *fixture) clock() time.Time        { return f.now }
func (f *fixture) advance(d time.Duration) { f.now = f.now.Add(d) }

func (f *fixture) uploads(cluster string) *layout.Uploads {
	return &layout.Uploads{Bucket: f.bucket, Store: "store", Cluster: func() string { return cluster }}
}

// newPurger returns the purger of a node that has just started.
func (f *fixture) newPurger(node string) *Cleaner {
	return New(Config{
		Node: node, Cluster: f.fakeCluster, Confirmed: func() bool { return true }, DeletionTime: f.clock, Log: slog.New(slog.DiscardHandler),
		Catalogue: &catalogue.Cache{Bucket: f.bucket, Path: filepath.Join(f.t.TempDir(), "catalogue"), Cluster: f.State().Cluster().GetId, Now: f.clock, Log: slog.New(slog.DiscardHandler)},
		Marker:    &listing.Purger{Bucket: f.bucket, Uploads: f.uploads(f.State().Cluster().GetId()), Inventory: &listing.Inventory{Bucket: f.bucket}, Now: f.clock},
	})
}

// putBlock adds a block to the bucket without recording which cluster uploaded it, as the Thanos
// Compactor does.
func (f *fixture) putBlock(tenant, replica string, sources ...ulid.ULID) ulid.ULID {
	f.t.Helper()
	var m layout.Meta
	m.ULID = ulid.MustNewDefault(f.now)
	m.Compaction.Sources = sources
	if len(sources) == 0 {
		m.Compaction.Sources = []ulid.ULID{m.ULID}
	}
	settings := f.State().Settings()
	m.Thanos.Labels = map[string]string{settings.GetTenantLabel(): tenant, settings.GetReplicaLabel(): replica}
	text, err := json.Marshal(m)
	require.NoError(f.t, err)
	require.NoError(f.t, f.bucket.Upload(f.t.Context(), path.Join(m.ULID.String(), "meta.json"), bytes.NewReader(text)))
	return m.ULID
}

// uploadFrom adds a block that the node n1 of the given cluster has uploaded.
func (f *fixture) uploadFrom(cluster, tenant string, incarnation uint64) ulid.ULID {
	f.t.Helper()
	id := f.putBlock(tenant, "n1")
	require.NoError(f.t, f.uploads(cluster).Note(f.t.Context(), layout.Source{Tenant: tenant, Incarnation: incarnation}, []ulid.ULID{id}, nil))
	return id
}

// upload adds a block to the bucket as if this cluster had uploaded it for the tenant that now has
// the given ID. It creates the tenant if necessary.
func (f *fixture) upload(tenant string) ulid.ULID {
	f.t.Helper()
	if f.State().Tenant(tenant) == nil {
		f.PutTenant(tenant)
	}
	return f.uploadFrom(f.State().Cluster().GetId(), tenant, f.State().Tenant(tenant).GetIncarnation())
}

func (f *fixture) deleteNow(tenant string) { f.Apply(&clusterpb.DeleteTenant{Id: tenant, Now: true}) }

func (f *fixture) run(p *Cleaner) {
	f.t.Helper()
	require.NoError(f.t, p.runDue(f.t.Context(), f.now))
}

// requireMarked checks that exactly the given blocks have a deletion mark.
func (f *fixture) requireMarked(want ...ulid.ULID) {
	f.t.Helper()
	var got []ulid.ULID
	for name := range f.bucket.Objects() {
		if id, ok := strings.CutSuffix(name, "/deletion-mark.json"); ok {
			got = append(got, ulid.MustParse(id))
		}
	}
	require.ElementsMatch(f.t, want, got)
}

func (f *fixture) uploadRecords() (n int) {
	for name := range f.bucket.Objects() {
		if strings.HasPrefix(name, "muster/uploads/") {
			n++
		}
	}
	return n
}

func TestOnlyBlocksOfTheDeletedTenantAreMarked(t *testing.T) {
	f := newFixture(t)
	first, second := f.upload("a"), f.upload("a")
	compacted := f.putBlock("a", "n1", first, second)
	f.upload("live")
	f.deleteNow("a")
	f.run(f.newPurger("n1"))
	f.requireMarked(first, second, compacted)
	require.EqualValues(t, 3, f.State().Purge("a").GetMarked())
	require.NotZero(t, f.State().Purge("a").GetMarkedMs())
}

func TestBlocksOfARecreatedTenantAreNotMarked(t *testing.T) {
	f := newFixture(t)
	old := f.upload("a")
	f.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true, Replicas: []string{"n1"}})
	f.advance(time.Minute)
	recreated := f.upload("a")
	f.putBlock("a", "n1", old, recreated) // a block compacted from blocks of both the deleted and the re-created tenant
	f.putBlock("a", "n1")                 // a block of unknown origin that is newer than the tenant's deletion
	p := f.newPurger("n1")
	for range 3 {
		f.run(p)
		f.requireMarked(old)
		f.advance(p.cfg.RecheckFor)
	}
	require.Nil(t, f.State().Purge("a"))
	require.Equal(t, 1, f.uploadRecords(), "the upload record of the new incarnation must be kept")
}

func TestBlocksOfAnotherClusterAreNotMarked(t *testing.T) {
	f := newFixture(t)
	own := f.upload("a")
	f.uploadFrom("other", "a", f.State().Tenant("a").GetIncarnation()) // another cluster's block with the same tenant ID, tenant incarnation and node name
	receiver := f.putBlock("a", "receive-0")
	f.advance(time.Minute)
	f.deleteNow("a")
	p := f.newPurger("n1")
	f.run(p)
	f.requireMarked(own)
	others := map[string]uint64{}
	for _, o := range f.State().Purge("a").GetOthers() {
		others[o.GetReplica()] = o.GetBlocks()
	}
	require.Equal(t, map[string]uint64{"n1": 1, "receive-0": 1}, others)

	// An operator can declare that blocks with a given replica label belong to this cluster, so
	// that they are marked too.
	f.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true, Replicas: []string{"receive-0"}})
	f.run(p)
	f.requireMarked(own, receiver)
}

func TestNothingIsMarkedDuringTheDeletionDelay(t *testing.T) {
	f := newFixture(t)
	block := f.upload("a")
	f.upload("restored")
	f.Apply(&clusterpb.DeleteTenant{Id: "a"}, &clusterpb.DeleteTenant{Id: "restored"})
	p := f.newPurger("n1")
	f.advance(time.Duration(f.State().DeletionDelay()-1) * time.Millisecond)
	f.Apply(&clusterpb.EndDeletionDelays{})
	f.run(p)
	f.requireMarked()

	f.Apply(&clusterpb.UndeleteTenant{Id: "restored"})
	f.advance(time.Second)
	f.Apply(&clusterpb.EndDeletionDelays{})
	f.run(p)
	f.requireMarked(block)
}

func TestNothingIsMarkedUntilALeaderConfirmsTheState(t *testing.T) {
	f := newFixture(t)
	f.upload("a")
	f.deleteNow("a")
	p := f.newPurger("n1")
	p.cfg.Confirmed = func() bool { return false }
	f.run(p)
	f.requireMarked()
}

func TestOnlyTheBucketWorkerMarksAndCountsBlocks(t *testing.T) {
	f := newFixture(t)
	f.healths = append(f.healths, liveMember("n2", true))
	block := f.upload("a")
	f.deleteNow("a")
	p := f.newPurger("n2")
	inventory := p.cfg.Marker.Inventory
	f.run(p)
	f.requireMarked()
	require.Nil(t, inventory.Bytes("a"))

	f.leader = "n2"
	f.run(p)
	f.requireMarked(block)
	require.Zero(t, *inventory.Bytes("a"), "marked blocks do not count")
	require.True(t, p.cfg.Catalogue.Latest().Find("a", block).Marked)

	f.leader = "n1"
	f.run(p)
	require.Nil(t, inventory.Bytes("a"), "a former worker must not report stale counts")
}

func TestAPurgeResumesOnAnotherNodeAfterABucketFailure(t *testing.T) {
	f := newFixture(t)
	first, second := f.upload("a"), f.upload("a")
	f.deleteNow("a")
	f.bucket.failUploads.Store(new(second.String()))
	p := f.newPurger("n1")
	for range 2 {
		require.ErrorIs(t, p.runDue(t.Context(), f.now), errBucket)
	}
	require.Zero(t, f.State().Purge("a").GetMarkedMs())
	require.Contains(t, f.State().Purge("a").GetProblem(), errBucket.Error())
	require.Equal(t, 1, f.proposals, "a problem is reported once")

	f.bucket.failUploads.Store(nil)
	f.leader, f.healths = "n2", []*clusterpb.Health{liveMember("n2", true)}
	f.run(f.newPurger("n2"))
	f.requireMarked(first, second)
	require.NotZero(t, f.State().Purge("a").GetMarkedMs())
	require.Empty(t, f.State().Purge("a").GetProblem())
}

func TestALostReportIsRepeated(t *testing.T) {
	f := newFixture(t)
	f.upload("a")
	f.deleteNow("a")
	p := f.newPurger("n1")
	f.proposeErr = errors.New("no leader")
	require.ErrorIs(t, p.runDue(t.Context(), f.now), f.proposeErr)
	f.proposeErr = nil
	f.run(p)
	require.NotZero(t, f.State().Purge("a").GetMarkedMs())
}

func TestRunRetriesUntilTheBucketWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		block := f.upload("a")
		f.deleteNow("a")
		f.bucket.failUploads.Store(new(""))
		p := f.newPurger("n1")
		go func() { _ = p.Run(t.Context()) }()
		time.Sleep(3 * p.cfg.Interval)
		synctest.Wait()
		f.requireMarked()
		f.bucket.failUploads.Store(nil)
		time.Sleep(p.cfg.Interval)
		synctest.Wait()
		f.requireMarked(block)
	})
}

// A Thanos compaction that started before a deleted tenant's blocks were marked uploads an unmarked
// block afterwards.
func TestLateBlocksAreMarkedUntilThePurgeEnds(t *testing.T) {
	f := newFixture(t)
	block := f.upload("a")
	f.deleteNow("a")
	p := f.newPurger("n1")
	f.run(p)
	late := f.putBlock("a", "n1", block)
	f.advance(p.cfg.RecheckInterval - time.Second)
	f.run(p)
	f.requireMarked(block)
	f.advance(time.Second)
	f.run(p)
	f.requireMarked(block, late)
	f.advance(p.cfg.RecheckInterval)
	f.run(p)
	require.NotNil(t, f.State().Purge("a"), "the purge lasts for RecheckFor")

	f.advance(p.cfg.RecheckFor)
	later := f.putBlock("a", "n1", block)
	f.run(p)
	f.requireMarked(block, late, later)
	require.NotNil(t, f.State().Purge("a"), "a search that finds a block does not end the purge")

	f.advance(p.cfg.RecheckInterval)
	p.cfg.DeletionTime = func() time.Time { return time.Time{} }
	f.run(p)
	require.NotNil(t, f.State().Purge("a"), "the purge does not end without a trusted deletion time")

	f.advance(p.cfg.RecheckInterval)
	p.cfg.DeletionTime = f.clock
	f.run(p)
	require.Nil(t, f.State().Purge("a"))
	require.Zero(t, f.uploadRecords())
}

func TestAPurgeEndsInABucketThatForbidsDeletion(t *testing.T) {
	f := newFixture(t)
	f.upload("a")
	f.deleteNow("a")
	f.bucket.failDeletes = true
	p := f.newPurger("n1")
	f.run(p)
	f.advance(p.cfg.RecheckFor)
	require.ErrorIs(t, p.runDue(t.Context(), f.now), errBucket)
	require.NotNil(t, f.State().Purge("a"))
	f.advance(p.cfg.RecheckFor)
	f.run(p)
	require.Nil(t, f.State().Purge("a"))
}

func TestPurgesEndIfNoMemberHasABucket(t *testing.T) {
	f := newFixture(t)
	f.PutTenant("a")
	f.deleteNow("a")
	p := f.newPurger("n1")
	p.cfg.Marker = nil
	down := liveMember("n2", false)
	down.LastContactMs = -1
	f.healths = []*clusterpb.Health{liveMember("n1", false), down}
	f.run(p)
	require.NotNil(t, f.State().Purge("a"), "the member that is down may have a bucket")
	down.LastContactMs = 0
	f.run(p)
	require.Nil(t, f.State().Purge("a"))
}
