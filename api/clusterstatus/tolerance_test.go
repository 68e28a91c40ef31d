package clusterstatus

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestToleranceAdviceNamesTheCauseAndTheCommand(t *testing.T) {
	type (
		spec   = clusterpb.PutRing
		report = clusterpb.Health
	)
	const set, status = "muster ring set default ", "muster cluster status"
	for _, c := range []struct {
		nodes               int
		change              func(*spec, *report, *Status)
		reason, lastCommand string
	}{
		{3, func(_ *spec, _ *report, o *Status) { o.FailureTolerance = 1 }, "", ""},
		{1, func(*spec, *report, *Status) {}, "the cluster needs 3 nodes and has 1", set + "--replication-factor 1"},
		{3, func(r *spec, _ *report, _ *Status) { r.ReplicationFactor = 5 }, "the cluster needs 4 nodes and has 3", "muster token create --role node"},
		{3, func(r *spec, _ *report, _ *Status) { r.ReplicationFactor = 2 }, "ring default has replication factor 2", set + "--replication-factor 3"},
		{3, func(r *spec, _ *report, _ *Status) { r.WriteQuorum = clusterpb.WriteQuorum_ALL }, "ring default has write quorum all", set + "--write-quorum majority"},
		{
			3, func(r *spec, _ *report, _ *Status) { r.ReplicationFactor, r.Nodes = 1, []string{"n1"} },
			"ring default has replication factor 1 and only n1 in its node list", set + "--replication-factor 3 --nodes n1,n2,n3",
		},
		{3, func(_ *spec, h *report, _ *Status) { h.LastContactMs = 60_000 }, "n3 is down", "systemctl start muster"},
		{3, func(_ *spec, h *report, _ *Status) { h.Report.RefusesSamples = true }, "n3 refuses samples", "muster cluster verify"},
		{3, func(_ *spec, _ *report, o *Status) { o.Leader = "" }, "there is no leader", "systemctl start muster"},
		{3, func(_ *spec, _ *report, o *Status) { o.ToleranceLimit = "queries need n1" }, "queries need n1", status},
		{3, func(_ *spec, _ *report, o *Status) { o.Raft.Voters = 1 }, "the cluster needs 3 voters and has 1 until more nodes have caught up", status},
		{3, func(_ *spec, _ *report, o *Status) { o.Maintenance = true }, "maintenance keeps some slots from getting a spare replica", "muster settings set maintenance=false"},
		{3, func(*spec, *report, *Status) {}, "some slots have no spare replica yet", "muster ring rebalance"},
	} {
		t.Run(c.reason, func(t *testing.T) {
			b, healths := clusterOfVoters(t, c.nodes)
			r := &spec{Name: "default", ReplicationFactor: 3}
			o := &Status{Leader: "n1", Raft: votersOf(healths)}
			c.change(r, healths[c.nodes-1], o)
			// Edited in place, to cover definitions regardless of how a cluster reaches them.
			stored := b.State().Ring(r.GetName()).Spec
			stored.ReplicationFactor = r.GetReplicationFactor()
			stored.WriteQuorum = r.GetWriteQuorum()
			stored.Nodes = r.GetNodes()
			advice := o.adviseOnTolerance(b.State(), healths)
			if c.reason == "" {
				require.Nil(t, advice)
				return
			}
			require.Equal(t, "The failure tolerance is 0: "+c.reason+".", advice.Text)
			require.Equal(t, c.lastCommand, advice.Next[len(advice.Next)-1].Command)
		})
	}
}

func TestToleranceAdviceBeginsWithALoss(t *testing.T) {
	o := &Status{ToleranceLimit: "query results are already incomplete"}
	o.problem(alarmBucketFails, readLog("n1"), "unrelated")
	require.Empty(t, o.acceptLossSteps())
	o.problem(alarmLostSamples, []Step{{Command: acceptLossCommand}}, "lost")
	var c toleranceCauses
	c.addTemporary(o)
	require.Equal(t, acceptLossCommand, c.next[0].Command)
}

func TestToleranceAdviceFollowsMembersAndRings(t *testing.T) {
	const set, token = "muster ring set default --replication-factor 3", "muster token create --role node"
	ringOn := func(nodes ...string) *clusterpb.PutRing {
		return &clusterpb.PutRing{Name: "default", ReplicationFactor: 1, Nodes: nodes}
	}
	replicated := &clusterpb.PutRing{Name: "default", ReplicationFactor: 3}
	removal := &clusterpb.BeginRemoval{Name: "n3"}
	for _, c := range []struct {
		nodes    int
		changes  []proto.Message
		reason   string
		commands []string
	}{
		{3, []proto.Message{&clusterpb.DrainMember{Name: "n3"}, replicated}, "n3 is out of service", []string{"muster cluster undrain n3"}},
		{3, []proto.Message{removal}, "the cluster needs 3 nodes and has 2 after the pending removals; ring default has replication factor 1", []string{token, set}},
		{4, []proto.Message{removal}, "ring default has replication factor 1", []string{set}},
		{4, []proto.Message{ringOn("n1", "n3"), removal}, "ring default has replication factor 1 and only n1 in its node list", []string{set + " --nodes n1,n2,n4"}},
		{4, []proto.Message{ringOn("n1", "n2", "n3", "n4"), removal}, "ring default has replication factor 1", []string{set + " --nodes n1,n2,n4"}},
		{4, []proto.Message{ringOn("n1")}, "ring default has replication factor 1 and only n1 in its node list", []string{set + " --nodes n1,NODE,NODE"}},
		{
			3,
			[]proto.Message{replicated, &clusterpb.PutRing{Name: "small", Tenants: []string{"a"}, ReplicationFactor: 2, Slots: 4}},
			"ring small has replication factor 2",
			[]string{"muster ring set small --replication-factor 3"},
		},
	} {
		t.Run(c.reason, func(t *testing.T) {
			b, healths := clusterOfVoters(t, c.nodes)
			b.Apply(c.changes...)
			o := &Status{Leader: "n1", Raft: votersOf(healths)}
			advice := o.adviseOnTolerance(b.State(), healths)
			var commands []string
			for _, step := range advice.Next {
				commands = append(commands, step.Command)
			}
			require.Equal(t, c.commands, commands)
			require.Equal(t, "The failure tolerance is 0: "+c.reason+".", advice.Text)
		})
	}
}

func clusterOfVoters(t *testing.T, nodes int) (*statetest.Cluster, []*clusterpb.Health) {
	b := statetest.New(t, time.Now, nil)
	var healths []*clusterpb.Health
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		if i > 0 {
			b.Join(name)
		}
		healths = append(healths, &clusterpb.Health{Role: state.RoleVoter, Report: &clusterpb.Report{Node: name}})
	}
	return b, healths
}
