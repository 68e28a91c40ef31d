package cluster

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
)

// Servers compares this node's Raft configuration with the members in the control state.
type Servers struct {
	// Voters is the actual number of voters, and Wanted the desired number.
	Voters, Wanted int
	// Absent lists members missing from the Raft configuration, and Stray lists Raft servers that
	// are not members.
	Absent, Stray []string
}

// Servers compares the Raft configuration with the members. The result is empty on a node without a
// cluster.
func (n *Node) Servers() Servers {
	var r Servers
	e := n.raft.Engine()
	if e == nil {
		return r
	}
	st := n.State()
	members := map[raft.ServerID]string{}
	active := 0
	for _, m := range st.Members() {
		members[raftdir.ServerIDOf(st, m)] = m.GetName()
		if state.Eligible(m) {
			active++
		}
	}
	r.Wanted = health.DesiredVoters(active)
	for _, s := range e.Servers() {
		if s.Suffrage == raft.Voter {
			r.Voters++
		}
		if _, ok := members[s.ID]; !ok {
			r.Stray = append(r.Stray, raftdir.NodeName(s.ID))
		}
		delete(members, s.ID)
	}
	for _, name := range members {
		r.Absent = append(r.Absent, name)
	}
	if r.Wanted == 2 && r.Voters == 1 { // a two-node cluster may deliberately have only one voter; see chooseVoter in leader/voters.go
		r.Wanted = 1
	}
	slices.Sort(r.Absent)
	slices.Sort(r.Stray)
	return r
}
