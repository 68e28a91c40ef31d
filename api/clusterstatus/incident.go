package clusterstatus

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Incident sums up a failure of nodes, in the order in which an operator should read it.
type Incident struct {
	// Outage is false if the cluster tolerates the failure.
	Outage bool   `json:"outage"`
	Cause  string `json:"cause"`
	// Next has the remedies that cannot lose data.
	Next         []Step   `json:"next,omitempty"`
	Consequences []string `json:"consequences"`
	// LastResort gives up nodes, and with them any data that only they have.
	LastResort *Step `json:"last_resort,omitempty"`
}

// incidentOf returns nil unless failed nodes or the lack of a leader explain why the status is unhealthy. The rest
// of the status must be complete.
func (o *Status) incidentOf(st *state.State, healths []*clusterpb.Health, stale error, harm impact) *Incident {
	var dismissed *state.DismissedError
	var alone *cluster.NoLeaderError
	switch {
	case o.Healthy || errors.As(stale, &dismissed):
		return nil
	case errors.As(stale, &alone) && alone.LedPeer != "":
		return cutOff(alone)
	case stale != nil && alone == nil && o.Raft.Heard >= o.Raft.Needed:
		return nil // the error explains the fault of this node
	case !harm.isOutage() && !slices.ContainsFunc(o.Alarms, Alarm.isFailedNode):
		return nil
	}
	in := &Incident{Outage: harm.isOutage(), Consequences: []string{o.Outlook}}
	if in.Outage {
		in.Consequences = harm.consequences(st, healths)
	}
	onNonVoter := alone != nil && health.Of(healths, alone.Node).GetRole() == state.RoleNonVoter
	down := in.addFailedNodes(st, healths, onNonVoter)
	switch {
	case harm.leaderless:
		in.addNoLeader(o.Raft, alone)
	case in.Cause == "":
		return nil // a ring lacks nodes, which ToleranceAdvice explains
	case len(down) == 1:
		in.LastResort = &Step{When: "only if it is permanently lost", Command: "muster cluster remove " + down[0] + " --force"}
	case len(down) > 1:
		in.LastResort = &Step{When: "only for a node that is permanently lost", Command: "muster cluster remove NODE --force"}
	}
	return in
}

// cutOff describes a node without a leader whose peer has one. A recovery would split the cluster.
func cutOff(alone *cluster.NoLeaderError) *Incident {
	return &Incident{
		Outage: true,
		Cause:  alone.Node + " is cut off from the leader",
		Next:   missingVoters(alone),
		Consequences: []string{
			fmt.Sprintf("On %s, queries and changes fail, and %s.", alone.Node, alone.Writes),
			alone.LedPeer + " has a leader, and its status shows the health of the other nodes.",
		},
	}
}

// addCause adds a cause that some nodes share, with a predicate for one node and for several, and its remedies.
func (in *Incident) addCause(nodes []string, one, several string, next ...Step) {
	if len(nodes) == 0 {
		return
	}
	if in.Cause != "" {
		in.Cause += "; "
	}
	predicate := several
	if len(nodes) == 1 {
		predicate = one
	}
	in.Cause += state.ShortList(nodes) + " " + predicate
	in.Next = append(in.Next, next...)
}

// addFailedNodes adds the members that fail, and returns the names of the silent members. onlyVoters is for a
// non-voter without a leader, which contacts the other non-voters too rarely to judge them.
func (in *Incident) addFailedNodes(st *state.State, healths []*clusterpb.Health, onlyVoters bool) (down []string) {
	var impaired, replaying, refusing []string
	var mend []Step
	for _, m := range st.Members() {
		name := m.GetName()
		switch h := health.Of(healths, name); {
		case onlyVoters && h.GetRole() == state.RoleNonVoter:
			continue
		case h.GetImpaired() != nil:
			impaired = append(impaired, name)
			if mend == nil { // the alarms have the steps for the other nodes
				mend = mendNode(m, h.GetImpaired())
			}
		case !alive(h):
			if in.Outage || !health.IsStoppedAfterDrain(st, m, healths) {
				down = append(down, name)
			}
		case h.GetReport().GetReplaying():
			replaying = append(replaying, name)
		case h.GetReport().GetRefusesSamples():
			refusing = append(refusing, name)
		}
	}
	in.addCause(down, "is not responding", "are not responding",
		Step{When: "start muster", On: state.ShortList(down), Command: "systemctl start muster"})
	in.addCause(impaired, "is impaired", "are impaired", mend...)
	in.addCause(refusing, "refuses samples", "refuse samples",
		Step{When: "find out whether disk space or memory is short", Command: "muster cluster verify"})
	in.addCause(replaying, "is replaying its WAL", "are replaying their WALs",
		Step{When: "wait for the replay", Command: "muster cluster status"})
	return down
}

// addNoLeader completes an incident without a leader. alone is nil while this node still names a leader.
func (in *Incident) addNoLeader(raft raftStatus, alone *cluster.NoLeaderError) {
	var unreachable, rolledBack []string
	if alone != nil {
		raft = raftStatus{Voters: len(alone.Voters), Heard: len(alone.Voters) - len(alone.Missing()), Needed: alone.Needed()}
		for _, v := range alone.Missing() {
			if v.WentBack != "" {
				rolledBack = append(rolledBack, v.Name)
			} else {
				unreachable = append(unreachable, v.Name)
			}
		}
	}
	if in.Cause == "" { // after a restart, the last contacts can still look recent
		in.addCause(unreachable, "is not responding", "are not responding",
			Step{When: "start muster", On: state.ShortList(unreachable), Command: "systemctl start muster"})
	}
	in.addCause(rolledBack, "cannot vote with a rolled-back data directory", "cannot vote with rolled-back data directories")
	if raft.Heard >= raft.Needed || in.Cause == "" {
		in.Cause = strings.TrimPrefix(in.Cause+"; no leader is elected yet", "; ")
		in.Next = append(in.Next, Step{When: "an election takes a few seconds, so check again", Command: "muster cluster status"})
		return
	}
	in.Cause += ", so there is no leader"
	in.LastResort = &Step{When: "only if most voters are permanently lost, because a recovery can lose data", Command: "muster cluster recover --plan"}
	if len(unreachable) >= raft.Needed {
		in.addDoubt(alone, unreachable)
	}
}

// addDoubt adds that the unreachable voters, who are a majority, may be working without this node.
func (in *Incident) addDoubt(alone *cluster.NoLeaderError, unreachable []string) {
	in.Next = append(in.Next, Step{
		When:    "if muster runs there, check whether " + alone.Node + " is only cut off",
		On:      unreachable[0],
		Command: "muster cluster status",
	})
	// A refused connection suggests that the network works.
	if slices.ContainsFunc(alone.Missing(), func(v cluster.Voter) bool { return !strings.Contains(v.Error, "refused") }) {
		in.Cause += ", or " + alone.Node + " is cut off"
		in.Consequences = append(in.Consequences, "If "+alone.Node+" is only cut off, the other nodes may be working normally.")
	}
}
