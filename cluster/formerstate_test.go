package cluster

import (
	"bytes"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// The only node that knows a tenant stops between its rejoin and its report.
func TestAFormerStateIsReportedAfterARestart(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1 := b.cluster(1, entry.InitRequest{Name: "test", ReplicationFactor: 1})[0]
		var file bytes.Buffer
		_, err := n1.node.WriteSnapshot(n1.ctx(), &file, true)
		require.NoError(t, err)
		backup, err := state.ReadArchive(&file)
		require.NoError(t, err)
		n1.propose(clustertest.PutTenant("later"))
		b.agree()
		want := n1.node.State().Tenant("later").GetIncarnation()
		require.NotZero(t, want)
		n1.stop()

		n2 := b.add("n2")
		n2.init(entry.InitRequest{FromSnapshot: backup})
		r := entry.JoinRequest{Token: n2.nodeTokenText(), Address: n2.address, ResetControlState: true}
		token, err := pki.ParseClusterToken(r.Token)
		require.NoError(t, err)
		n1.start()
		n1.node.raft.Loops = func(*consensus.Engine) {} // one of the loops would send the report
		require.NoError(t, n1.node.Enter(n1.ctx(), r, token))
		n1.stop()
		n1.last.Store(0) // the reset has discarded the revisions that the node served
		require.Nil(t, n2.node.State().Tenant("later"))

		n2.stop()
		n1.start()
		require.True(t, n1.node.HasFormerState(), "retention must wait for the report")
		n2.start()
		testkit.Eventually(t, "n1 has reported", func() error {
			if n1.node.HasFormerState() {
				return errors.New("it still has its former state")
			}
			return nil
		})
		b.agree()
		st := n2.node.State()
		require.Equal(t, want, st.Tenant("later").GetIncarnation())
		require.True(t, state.FormerStore(st.Cluster().GetLostHistory()[0], st.Member("n1").GetStore()).GetReported())
	})
}
