package clusterstatus

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// newState returns the control state of a new cluster whose only member is n1.
func newState(t *testing.T, replicationFactor, slots uint32) *statetest.Cluster {
	t.Helper()
	c := statetest.From(t, time.Now, state.EmptyState())
	store := statetest.StoreID("n1")
	c.Apply(&clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0a", 16), StoreId: store[:], ReplicationFactor: replicationFactor, Slots: slots,
		Member: &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: make([]byte, 32)},

		ClusterVersion: uint32(state.NewestVersion), AutoShards: true,
	})
	return c
}

// healthyView returns the inputs to `muster cluster verify` for a healthy single-node cluster.
func healthyView(t *testing.T) clusterView {
	t.Helper()
	st := newState(t, 1, 64).State()
	now := time.Now()
	return clusterView{
		st: st, leader: "n1", checked: 9, now: now, servers: cluster.Servers{Voters: 1, Wanted: 1},
		healths: []*clusterpb.Health{{Role: "leader", Report: &clusterpb.Report{
			Node: "n1", Ready: true, Version: "1.2.3", Announced: 1 << 40, CheckRevision: 9, CheckHash: 5, DiskFreeBytes: 1 << 30, SnapshotMs: now.UnixMilli(),
			Guards: &clusterpb.Guards{RaftFreeBytes: 1 << 30, RaftWantedBytes: 64 << 20, CertificateExpiresMs: now.Add(20 * 24 * time.Hour).UnixMilli()},
		}}},
	}
}

// resultOf returns one check of the whole verification, or a zero check if it is not shown.
func (s clusterView) resultOf(name string) check {
	for _, c := range s.verify().Checks {
		if c.Name == name {
			return c
		}
	}
	return check{}
}

func TestEachCheckCanFail(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		well := healthyView(t)
		for _, c := range well.verify().Checks {
			if !c.OK || c.Detail == "" {
				t.Errorf("all is well, but %s: %s", c.Name, c.Detail)
			}
		}
		r := func(s clusterView) *clusterpb.Report { return s.healths[0].GetReport() }
		covered := map[string]bool{}
		for _, c := range []struct {
			check, says string
			spoil       func(*clusterView)
		}{
			{"leader", "no leader is known", func(s *clusterView) { s.leader = "" }},
			{"leader", "1 voters, 1 needed, 0 reachable; missing n9", func(s *clusterView) {
				s.stale = &cluster.NoLeaderError{Voters: []cluster.Voter{{Name: "n9", Missing: true}}}
			}},
			{"contact", "n1 has not responded for 20s", func(s *clusterView) { s.healths[0].LastContactMs = 20_000 }},
			{"contact", "n1 has not contacted the leader", func(s *clusterView) { s.healths = nil }},
			{"readiness", "n1: not ready: tenants' logs", func(s *clusterView) { r(*s).Ready, r(*s).NotReadyReason = false, "tenants' logs are being replayed" }},
			{"state", "n1: it differs", func(s *clusterView) { s.healths[0].Diverged = "it differs" }},
			{"state", "none is the majority's", func(s *clusterView) { s.healths[0].Disputed = "none is the majority's" }},
			{"state", "has not reported its state at revision 9", func(s *clusterView) { r(*s).CheckRevision = 8 }},
			{"servers", "missing from the Raft configuration: n2", func(s *clusterView) { s.servers.Absent = []string{"n2"} }},
			{"servers", "not members: n3", func(s *clusterView) { s.servers.Stray = []string{"n3"} }},
			{"voters", "1 voters, want 3", func(s *clusterView) { s.servers.Wanted = 3 }},
			{"voters", "1 of 3 voters are responding, 2 are needed", func(s *clusterView) { s.servers.Voters, s.servers.Wanted = 3, 3 }},
			{"clocks", "n1: its clock is -42s off", func(s *clusterView) { s.healths[0].ClockOffsetMs = -42_000 }},
			{"certificates", "n1: its certificate expires in 47 hours", func(s *clusterView) {
				r(*s).Guards.CertificateExpiresMs = s.now.Add(48*time.Hour - time.Minute).UnixMilli()
			}},
			{"certificates", "n1: its certificate expired at 20", func(s *clusterView) { r(*s).Guards.CertificateExpiresMs = 1e12 }},
			{"disks", "12 MiB of disk left for the control state, 64 MiB needed, and the ballast file has been released", func(s *clusterView) {
				r(*s).Guards.RaftFreeBytes, r(*s).Guards.BallastGivenUp = 12<<20, true
			}},
			{"blocks", "n1 has damaged blocks: 01X of tenant a (index is empty), and 1 more", func(s *clusterView) {
				r(*s).DamagedBlocks, r(*s).DamagedBlocksTotal = []*clusterpb.DamagedBlock{{Tenant: "a", Block: "01X", Cause: "index is empty"}}, 2
			}},
			{"copies", "the samples of tenant lossy from ", func(s *clusterView) {
				s.st, _ = s.st.Apply(s.st.Revision()+1, &clusterpb.Command{TimeMs: s.now.UnixMilli(), Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "lossy"}}})
				r(*s).Gaps = []*clusterpb.Gap{{Ring: s.st.Ring("default").Spec.GetId(), EndMs: s.now.UnixMilli()}}
			}},
			{"repairs", "n1 has been missing samples since 20", func(s *clusterView) {
				r(*s).Repair = &clusterpb.Repair{SinceMs: s.now.Add(-time.Hour).UnixMilli(), Minutes: 3, HeldUpBy: "n2 does not answer"}
			}},
			{"disks", "100 MiB left for samples, 256 MiB needed", func(s *clusterView) { r(*s).DiskFreeBytes = 100 << 20 }},
			{"bucket", "n1: bucket requests have been failing for 1m0s: access denied; 7 blocks are waiting for upload", func(s *clusterView) {
				r(*s).HasBucket, r(*s).BucketError, r(*s).BucketFailingMs, r(*s).UnshippedBlocks = true, "access denied", 60_000, 7
			}},
			{"bucket", "n2 has no bucket, unlike other nodes", func(s *clusterView) {
				r(*s).HasBucket = true
				s.healths = append(s.healths, &clusterpb.Health{Report: &clusterpb.Report{Node: "n2"}})
			}},
			{"raft", "n1: Raft or the disk has not responded for 15s", func(s *clusterView) { r(*s).Guards.StalledMs = 15_000 }},
			{"versions", "n1: log entry 5", func(s *clusterView) { r(*s).Guards.Halted = "log entry 5" }},
			{"snapshots", "30h", func(s *clusterView) { r(*s).SnapshotMs = s.now.Add(-30 * time.Hour).UnixMilli() }},
			{"snapshots", "no responding node has a snapshot", func(s *clusterView) {
				r(*s).SnapshotMs = 0
				s.now = s.now.Add(48 * time.Hour)
			}},
		} {
			s := well
			s.healths = []*clusterpb.Health{proto.CloneOf(well.healths[0])}
			c.spoil(&s)
			o := s.verify()
			found := false
			for _, got := range o.Checks {
				if got.Name == c.check && !got.OK && strings.Contains(got.Detail, c.says) && got.Next != "" {
					found = true
				}
			}
			if !found || o.Healthy {
				t.Errorf("%s %q is not found: %+v", c.check, c.says, o.Checks)
			}
			covered[c.check] = true
		}
		covered["rings"], covered["epochs"], covered["tombstones"] = true, true, true // these checks are covered by TestChecksOfTheStateItself
		for _, c := range well.verify().Checks {
			if !covered[c.Name] {
				t.Errorf("%s never fails", c.Name)
			}
		}
	})
}

func TestChecksOfTheStateItself(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newState(t, 3, 16)
		b.PutTenant("a")
		b.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true})
		s := clusterView{st: b.State(), now: time.Now()}
		if c := s.resultOf("rings"); c.OK || !strings.Contains(c.Detail, "16 of 16 slots have fewer than 3 replicas") || !strings.Contains(c.Detail, "below their quorum") {
			t.Errorf("one node for three replicas: %+v", c)
		}
		if c := s.checkTombstones(); !c.OK || c.Detail != "1" {
			t.Errorf("a new tombstone: %+v", c)
		}
		s.now = s.now.Add(40 * 24 * time.Hour)
		if c := s.checkTombstones(); c.OK {
			t.Errorf("an old tombstone: %+v", c)
		}
		// Change a slot's quorum. Its previous epoch never closes, because no node confirms the
		// change.
		r := s.st.Ring(state.DefaultRing)
		c := statetest.From(t, time.Now, s.st)
		c.Apply(
			&clusterpb.PutRing{Name: r.Spec.GetName(), ReplicationFactor: 3, WriteQuorum: clusterpb.WriteQuorum_ALL},
			&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{{Slot: 0, Replicas: []uint32{1}, Quorum: 3, Base: r.Table.At(0).Changed}}},
		)
		s.st = c.State()
		if c := s.checkEpochs(); c.OK || !strings.Contains(c.Detail, "ring default: 1 epochs ended more than 1h0m0s ago but are still open, waiting for n1") {
			t.Errorf("an epoch that is open for long: %+v", c)
		}
		s.now = time.Now()
		if c := s.checkEpochs(); !c.OK || c.Detail != "1 open" {
			t.Errorf("an epoch that has just ended: %+v", c)
		}
	})
}

// TestAMissingVoteIsNoFaultRightAfterAJoin checks that a verification, like the status, treats the
// cluster as healthy while a new member is still waiting to become a voter.
func TestAMissingVoteIsNoFaultRightAfterAJoin(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		s := healthyView(t)
		s.servers.Wanted = 2
		n1 := s.st.Member("n1")
		s.healths = append(s.healths, &clusterpb.Health{Role: "non-voter", Report: &clusterpb.Report{Node: "n2"}})
		joined := time.UnixMilli(n1.GetChangedMs())
		c := statetest.From(t, func() time.Time { return joined }, s.st)
		c.Join("n2")
		s.st = c.State()
		s.now = joined.Add(time.Second)
		if c := s.checkVoters(); !c.OK || !strings.Contains(c.Detail, "new members become voters within a minute of the last join") {
			t.Errorf("a second after the join: %+v", c)
		}
		s.now = joined.Add(2 * voteDelay)
		if c := s.checkVoters(); c.OK {
			t.Errorf("later: %+v", c)
		}
	})
}
