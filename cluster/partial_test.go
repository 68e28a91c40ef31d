package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// partialBed is a cluster with production's timing, whose links and disks can fail.
type partialBed struct {
	*bed
	lead      *bedNode
	followers []*bedNode
	hangs     sync.Map // the start of each hung disk's stall, by node name
}

func withPartialBed(t *testing.T, nodes int, test func(*testing.T, *partialBed)) {
	withBed(t, func(t *testing.T, plain *bed) {
		b := &partialBed{bed: plain}
		b.timing = timing.Timing{}
		b.adjust = func(n *Node, _ int) {
			n.cfg.DiskStall = func() time.Duration {
				if since, hangs := b.hangs.Load(n.cfg.Name); hangs {
					return time.Since(since.(time.Time))
				}
				return 0
			}
		}
		b.cluster(nodes, entry.InitRequest{})
		b.voters(health.DesiredVoters(nodes))
		b.settled()
		time.Sleep(5 * time.Second)
		b.lead = b.leader()
		b.followers = slices.DeleteFunc(slices.Clone(b.nodes), func(n *bedNode) bool { return n == b.lead })
		test(t, b)
	})
}

func (b *partialBed) hang(nodes ...*bedNode) {
	for _, n := range nodes {
		b.hangs.Store(n.name, time.Now())
	}
}

func (b *partialBed) setLinks(cut bool, n *bedNode, peers ...*bedNode) {
	w := testkit.WorldOf(b.t)
	for _, peer := range peers {
		one, other := w.Host(slices.Index(b.nodes, n)+1), w.Host(slices.Index(b.nodes, peer)+1)
		w.Cut(one, other, cut)
		w.Cut(other, one, cut)
	}
}

func (b *partialBed) cut(n *bedNode, peers ...*bedNode) { b.setLinks(true, n, peers...) }

// expect lets time pass, and requires that exactly the given nodes are unready then, and that no other node ever is.
func (b *partialBed) expect(seconds int, unready ...*bedNode) {
	b.t.Helper()
	for range seconds {
		time.Sleep(time.Second)
		for _, n := range b.running() {
			if !slices.Contains(unready, n) {
				require.Empty(b.t, n.node.Problems(), n.name)
			}
		}
	}
	for _, n := range unready {
		require.NotEmpty(b.t, n.node.Problems(), n.name)
	}
}

// mend ends all faults, and requires that the cluster heals.
func (b *partialBed) mend() {
	b.t.Helper()
	b.hangs.Clear()
	for _, n := range b.nodes {
		b.setLinks(false, n, b.nodes...)
	}
	time.Sleep(30 * time.Second)
	b.expect(1)
	require.Equal(b.t, 1, b.lead.tolerance())
}

func (n *bedNode) tolerance() int {
	return health.FailureTolerance(n.node.State(), n.node.Health(), time.Now().UnixMilli())
}

func (n *bedNode) term() uint64 { return n.node.raft.Engine().Raft.CurrentTerm() }

func (n *bedNode) requireRefusal(cmd *clusterpb.Command, want string) {
	n.bed.t.Helper()
	response, err := n.node.Propose(n.ctx(), cmd)
	require.NoError(n.bed.t, err)
	require.Contains(n.bed.t, response.GetRefusal().GetMessage(), want)
}

func anyChange() *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "t", Spec: &clusterpb.TenantSpec{}}}}
}

func TestALeaderWithAHungDiskIsReplaced(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		b.hang(b.lead)
		b.expect(21)
		for range 12 {
			time.Sleep(time.Second)
			require.NotNil(t, health.Of(b.followers[0].node.Health(), b.lead.name).GetImpaired())
		}
		b.expect(1, b.lead)
		require.False(t, b.lead.node.raft.Engine().Leads())
		require.Zero(t, b.followers[0].tolerance())
		b.followers[0].propose(anyChange())
		b.followers[0].requireRefusal(drain(b.followers[1].name), b.lead.name+" has a disk that hangs")
		b.mend()
	})
}

func TestShortAndCommonStallsChangeNothing(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		term := b.lead.term()
		for range 8 {
			b.hang(b.lead)
			b.expect(5)
		}
		b.hang(b.nodes...)
		b.expect(60)
		require.Zero(t, b.lead.tolerance())
		b.hangs.Clear()
		b.expect(20)
		require.Equal(t, term, b.lead.term())
	})
}

func TestABrokenLinkBetweenFollowersCostsOneOfThem(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		b.cut(b.followers[0], b.followers[1])
		b.expect(2)
		require.Error(t, b.followers[0].node.Awaited(b.followers[1].name).Err())
		require.NoError(t, b.followers[0].node.Awaited(b.lead.name).Err())
		b.expect(23, b.followers[1])
		require.Zero(t, b.lead.tolerance())
		b.lead.requireRefusal(drain(b.lead.name), "has no working link with "+b.followers[0].name)
		b.mend()
		require.NoError(t, b.followers[0].node.Awaited(b.followers[1].name).Err())
	})
}

func TestANodeThatMissesAChangeRefusesCredentials(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		behind := b.followers[0]
		b.cut(b.lead, behind)
		b.expect(25, behind)
		require.Empty(t, behind.node.MissesRevocations())
		remove := &clusterpb.Command_RemoveMember{RemoveMember: &clusterpb.RemoveMember{Name: behind.name, Force: true}}
		b.lead.requireRefusal(&clusterpb.Command{Change: remove}, "is running")
		b.lead.propose(anyChange())
		b.expect(18, behind)
		require.Contains(t, behind.node.MissesRevocations(), "stale")
		require.Zero(t, behind.node.DeletionTime())
		b.mend()
	})
}

func TestALeaderWithTheMostBrokenLinksResigns(t *testing.T) {
	withPartialBed(t, 5, func(t *testing.T, b *partialBed) {
		b.cut(b.lead, b.followers[2:]...)
		time.Sleep(30 * time.Second)
		b.expect(30, b.lead)
		require.False(t, b.lead.node.raft.Engine().Leads())
		b.mend()
	})
}

func TestTheMinorityOfAPartitionIsNotReady(t *testing.T) {
	withPartialBed(t, 5, func(_ *testing.T, b *partialBed) {
		b.cut(b.lead, b.followers[:3]...)
		b.cut(b.followers[3], b.followers[:3]...)
		b.expect(30, b.lead, b.followers[3])
		b.mend()
	})
}

func TestTheLastRunningNodeStaysReady(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		b.lead.stop()
		b.followers[0].stop()
		b.expect(60)
		b.lead.start()
		b.followers[0].start()
		b.expect(20)
		require.Equal(t, 1, b.lead.tolerance())
	})
}

func TestACallerIsRecheckedAgainstTheCurrentState(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		behind, revoked := b.followers[0], errors.New("revoked")
		caller := func() context.Context {
			return WithRecheck(behind.ctx(), func() error {
				if behind.node.State().Tenant("t") != nil {
					return revoked
				}
				return nil
			})
		}
		_, err := behind.node.HandLeadership(caller(), "", true)
		require.NoError(t, err)
		b.cut(b.lead, behind)
		b.lead.propose(anyChange())
		time.AfterFunc(time.Second, func() { b.setLinks(false, b.lead, behind) })
		_, err = behind.node.Propose(caller(), drain(behind.name))
		require.ErrorIs(t, err, revoked)
	})
}

type latin1Errors struct{}

func (latin1Errors) Report(r *clusterpb.Report) {
	r.Announced = r.GetApplied()
	r.BucketError = "verf\xfcgbar"
	r.OtherBackups = []string{"\xff"}
	r.Catalogue = &clusterpb.CatalogueStatus{Imports: map[string]int64{"\xff": 1}}
}

func TestInvalidTextDoesNotStopHeartbeats(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.adjust = func(n *Node, _ int) { n.cfg.Local = latin1Errors{} }
		b.cluster(2, entry.InitRequest{})
		require.Equal(t, "verf\uFFFDgbar", health.Of(b.leader().node.Health(), "n2").GetReport().GetBucketError())
	})
}
