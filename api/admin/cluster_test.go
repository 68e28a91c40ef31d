package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// join starts another node and joins it to the cluster through its admin API.
func (b *testNode) join(name, token string) *testNode {
	b.t.Helper()
	n := startNode(b.t, name)
	n.call("POST", "/cluster/join", fmt.Sprintf(`{"token":%q,"address":%q}`, token, b.door.Addr()), 200)
	return n
}

func (b *testNode) status() clusterstatus.Status {
	b.t.Helper()
	var st clusterstatus.Status
	b.call("GET", "/cluster/status", "", 200).as(&st)
	return st
}

func nodeIn(o clusterstatus.Status, name string) clusterstatus.NodeStatus {
	for _, n := range o.Nodes {
		if n.Name == name {
			return n
		}
	}
	return clusterstatus.NodeStatus{}
}

// TestThreeNodes takes a cluster through joins, a removal and the loss of its quorum, using only
// the admin API.
func TestThreeNodes(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		n1 := startNode(t, "n1")
		var made struct {
			JoinTokens []string `json:"join_tokens"`
		}
		n1.call("POST", "/cluster/init", `{"name":"test","replication_factor":3,"slots":16}`, 200).as(&made)
		if st := n1.status(); st.Healthy || st.FailureTolerance != 0 || st.Rings[0].Short != 16 || len(st.Problems) == 0 {
			t.Errorf("one node for three replicas: %+v", st)
		}
		n2, n3 := n1.join("n2", made.JoinTokens[0]), n1.join("n3", made.JoinTokens[1])
		n2.refused("POST", "/cluster/init", `{}`, 409, "")

		for _, n := range []*testNode{n1, n2, n3} {
			testkit.Until(t, n.name+" sees three healthy voters", func() bool {
				st := n.status()
				return st.Healthy && st.FailureTolerance == 1 && len(st.Nodes) == 3 && st.Rings[0].Moving == 0 && nodeIn(st, "n3").Slots == 16
			})
		}

		// Any node accepts a change, and every node reads the change once it is acknowledged.
		var out Outcome
		n3.call("PUT", "/tenants/a", `{}`, 200).as(&out)
		if !slices.Equal(out.Applied, []string{"n1", "n2", "n3"}) || len(out.Pending) != 0 {
			t.Errorf("answer %+v", out)
		}
		for _, n := range []*testNode{n1, n2, n3} {
			n.call("GET", "/tenants/a", "", 200)
			r := n.call("GET", "/tenants/a?consistency=local", "", 200)
			if r.header.Get("Muster-Last-Contact") == "" || r.header.Get("Muster-Last-Contact") == "-1" || r.header.Get("Muster-Revision") == "" {
				t.Errorf("%s: headers %v", n.name, r.header)
			}
		}

		leader := n1.status().Leader
		follower := n2
		if leader == "n2" {
			follower = n3
		}
		follower.refused("POST", "/cluster/leader", `{"node":"nobody"}`, 404, "")
		byName := map[string]*testNode{"n1": n1, "n2": n2, "n3": n3}
		byName[leader].refused("POST", "/cluster/leader", `{"node":"nobody"}`, 404, "")
		byName[leader].call("POST", "/cluster/leader", fmt.Sprintf(`{"node":%q}`, follower.name), 200)
		testkit.Until(t, "leadership is handed over", func() bool { return n1.status().Leader == follower.name })

		// An unresponsive node makes the cluster unhealthy and can be removed only with force.
		n1.call("PUT", "/rings/default", `{"replication_factor":2}`, 200)
		testkit.Until(t, "the ring follows", func() bool {
			st := n1.status()
			return st.Rings[0].Moving == 0 && nodeIn(st, "n1").Slots+nodeIn(st, "n2").Slots+nodeIn(st, "n3").Slots == 32
		})
		n1.call("DELETE", "/cluster/members/n3?dry_run=true", "", 200)
		n1.refused("DELETE", "/cluster/members/n3?force=true", "", 409, "") // forced removal is refused while the node still responds
		n3.stop()
		testkit.Until(t, "n3 is removed", func() bool {
			r := ask(t, n1.socket, "http://muster/api/v1/cluster/members/n3?force=true", "DELETE", "")
			return r.code == 200
		})
		// These nodes have no storage, so the lost data directory is never copied. With two
		// replicas, n3 may also have had the only copy of some samples.
		testkit.Until(t, "the status names the loss and the copying", func() bool {
			st := n1.status()
			return !st.Healthy && len(st.Problems) == 2 && len(st.Nodes) == 2 && st.Rings[0].Short == 0 &&
				strings.Contains(st.Problems[0], "too few replicas remain without the lost data directory of n3") &&
				strings.Contains(st.Problems[1], "are under-replicated until the repair finishes")
		})

		n2.stop()
		n1.checkWithoutQuorum()
	})
}

// checkWithoutQuorum checks that, once Raft has lost its quorum, changes and linearizable reads fail
// but the status is still served.
func (b *testNode) checkWithoutQuorum() {
	t := b.t
	t.Helper()
	testkit.Until(t, "the leader is gone", func() bool {
		r := ask(t, b.socket, "http://muster/api/v1/tenants", "GET", "")
		return r.code == 503
	})
	for _, e := range []errorAnswer{
		b.refused("GET", "/tenants", "", 503, ""),
		b.refused("PUT", "/tenants/b", `{}`, 503, ""),
		b.refused("PUT", "/tenants/b?dry_run=true", `{}`, 503, ""),
	} {
		if !slices.Equal(e.Voters, []string{"n1", "n2"}) && !slices.Equal(e.Voters, []string{"n2", "n1"}) ||
			!slices.Equal(e.Missing, []string{"n2"}) || e.Since == "" || e.Next == "" {
			t.Errorf("answer %+v", e)
		}
	}
	b.call("GET", "/tenants/a?consistency=local", "", 200)
	if st := b.status(); st.Healthy || st.Leader != "" || len(st.Problems) == 0 || st.Cluster != "test" {
		t.Errorf("status %+v", st)
	}
}
