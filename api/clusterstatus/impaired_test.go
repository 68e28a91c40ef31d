package clusterstatus

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestTheStatusNamesABrokenLinkAndDoesNotAdviseAStart(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	c.Join("n2")
	c.Join("n3")
	st := c.State()
	broken := &clusterpb.SelfCheck{FaultyLinks: []*clusterpb.Link{{Node: "n2", Broken: true, Error: "timed out"}}}
	healths := []*clusterpb.Health{
		{Role: state.RoleLeader, Report: &clusterpb.Report{Node: "n1", Applied: st.Revision(), SelfCheck: broken}},
		{Role: state.RoleVoter, Report: &clusterpb.Report{Node: "n2", Address: "10.0.0.2:19391"}, LastContactMs: 60_000},
		{Role: state.RoleVoter, Report: &clusterpb.Report{Node: "n3", Applied: st.Revision(), SelfCheck: &clusterpb.SelfCheck{}}},
	}
	health.MarkImpaired(st, healths, true)
	o := Status{Leader: "n1"}
	o.addNodes(st, healths)
	require.Equal(t, []string{"n2 runs but counts as failed: it cannot be reached from n1"}, o.Problems)
	require.True(t, o.IsImpaired("n2"))
	require.NotContains(t, fmt.Sprint(o.Alarms, *o.adviseOnTolerance(st, healths)), "systemctl start")

	links := clusterView{st: st, healths: healths}.checkLinks()
	require.False(t, links.OK)
	require.Contains(t, links.Detail, "from n1 to n2 at 10.0.0.2:19391: timed out")
}
