package cluster

import (
	"crypto/sha256"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// aloneWithClock returns the node of a single-node cluster and a function that makes its clock
// jump.
func aloneWithClock(b *bed) (n *bedNode, step func(time.Duration)) {
	var ahead atomic.Int64
	b.adjust = func(n *Node, _ int) {
		n.cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		n.clock.Own = n.cfg.Clock
	}
	n = b.cluster(1, entry.InitRequest{})[0]
	step = func(to time.Duration) {
		ahead.Store(int64(to))
		testkit.Eventually(b.t, "the cluster time follows the clock", func() error {
			if (time.Until(n.node.Time())-to).Abs() > time.Minute || n.node.DeletionTime().IsZero() {
				return errors.New(n.node.Time().String())
			}
			return nil
		})
	}
	step(0)
	return n, step
}

// The machine booted with its clock at 1970, and NTP has since corrected it.
func TestACARotationAfterABootIn1970MakesAValidCA(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n, _ := aloneWithClock(b)
		n.node.clock.Hear(&clusterpb.HeartbeatResponse{ClockMs: 1000}, time.Now(), 0)
		require.True(t, n.node.clock.Compare())
		n.rotate(false)
		bundle, err := pki.ParseBundle(n.node.State().Cluster().GetCaCertificates())
		require.NoError(t, err)
		for _, ca := range bundle.Certificates() {
			require.True(t, ca.NotAfter.After(time.Now()), "a CA expired on %v", ca.NotAfter)
		}
	})
}

func TestAStepOfAllClocksForgetsNoCertificate(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n, step := aloneWithClock(b)
		kept, revoked := strings.Repeat("a", 32), strings.Repeat("b", 32)
		for _, serial := range []string{kept, revoked} {
			hash := sha256.Sum256([]byte(serial))
			n.propose(&clusterpb.Command{Change: &clusterpb.Command_IssueCertificate{IssueCertificate: &clusterpb.IssueCertificate{
				Certificate: &clusterpb.IssuedCertificate{Serial: serial, Role: pki.RoleWriter, Name: "router", KeyHash: hash[:], ExpiresMs: time.Now().Add(48 * time.Hour).UnixMilli()},
			}}})
		}
		require.NotNil(t, n.node.State().IssuedCertificate(kept))
		step(72 * time.Hour)
		// The leader may refuse the revocation, so the test ignores the response and checks only the error.
		_, err := n.node.Propose(n.ctx(), &clusterpb.Command{Actor: "test", Change: &clusterpb.Command_RevokeCertificate{RevokeCertificate: &clusterpb.RevokeCertificate{Serial: revoked}}})
		require.NoError(t, err)
		step(0)
		require.NotNil(t, n.node.State().IssuedCertificate(kept), "it is valid for two more days, and nobody has revoked it")
	})
}

func TestADelayThatBeginsWhileTheClockIsBehindIsNotShorter(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n, step := aloneWithClock(b)
		n.propose(&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "a"}}})
		step(-72 * time.Hour)
		short := time.Hour.Milliseconds()
		answer, err := n.node.Propose(n.ctx(), &clusterpb.Command{Actor: "test", Change: &clusterpb.Command_PutTenant{
			PutTenant: &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: &short}},
		}})
		require.NoError(t, err)
		step(0)
		st := n.node.State()
		if answer.GetRefusal() == nil { // refusing the change is also acceptable
			until := st.RetentionDelayedUntil(st.Tenant("a"))
			require.NotZero(t, until)
			require.True(t, time.UnixMilli(until).After(time.Now()), "the delay of one day ended on %v", time.UnixMilli(until))
		}
	})
}

// The two remaining nodes have a leader and agree on the time. They accept all writes, so they must
// also enforce retention.
func TestRetentionGoesOnWhileHalfOfTheMembersAreDown(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(4, entry.InitRequest{})
		b.voters(3)
		leading, voterStopped := b.leader(), false
		voters := leading.node.raft.Engine().Voters()
		for _, n := range nodes {
			if votes := voters[n.name]; n != leading && (!votes || !voterStopped) {
				voterStopped = voterStopped || votes
				n.stop()
			}
		}
		require.Len(t, b.running(), 2)
		since := time.Now()
		testkit.Eventually(t, "there is a time to delete by", func() error {
			if b.leader().node.DeletionTime().Before(since.Add(2 * b.timing.Fresh)) {
				return errors.New("the leader has none")
			}
			return nil
		})
	})
}
