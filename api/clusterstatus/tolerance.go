package clusterstatus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MinTolerantNodes is the smallest number of nodes, voters and replicas that tolerates a node failure.
const MinTolerantNodes = 3

// ToleranceAdvice has the reasons for a failure tolerance of 0, and the commands that raise it, in order.
type ToleranceAdvice struct {
	Text string `json:"text"`
	Next []Step `json:"next"`
}

// toleranceCauses collects the parts of a ToleranceAdvice.
type toleranceCauses struct {
	reasons []string
	next    []Step
}

func (c *toleranceCauses) add(reason string, next ...Step) {
	c.reasons = append(c.reasons, reason)
	c.next = append(c.next, next...)
}

// adviseOnTolerance explains a failure tolerance of 0, and returns nil for a higher tolerance. The rest
// of the status must be complete. Causes that need an operator take precedence over temporary causes.
func (o *Status) adviseOnTolerance(st *state.State, healths []*clusterpb.Health) *ToleranceAdvice {
	if o.FailureTolerance > 0 {
		return nil
	}
	var c toleranceCauses
	if o.Leader == "" { // the health reports are outdated
		c.add("there is no leader", Step{When: "on each voter that is down", Command: "systemctl start muster"})
	} else {
		c.addAbsentMembers(st, healths, o.Leader)
		c.addConfiguration(st)
	}
	if len(c.reasons) == 0 {
		c.addTemporary(o)
	}
	return &ToleranceAdvice{Text: "The failure tolerance is 0: " + strings.Join(c.reasons, "; ") + ".", Next: c.next}
}

// addAbsentMembers adds the members that already count as failed.
func (c *toleranceCauses) addAbsentMembers(st *state.State, healths []*clusterpb.Health, leader string) {
	silent := health.NotHeardFor(healths, health.ContactTimeout(healths...))
	refusing := health.RefusingSamples(healths)
	for _, m := range st.Members() {
		name := m.GetName()
		switch impaired := health.Of(healths, name).GetImpaired(); {
		case impaired != nil:
			c.add(name+" is impaired", mendNode(m, impaired)...)
		case name != leader && silent(m) != "":
			c.add(name+" is down", reviveNode(name, false)...)
		case m.GetState() == clusterpb.MemberState_DRAINING:
			c.add(name+" is out of service", Step{When: "restart it, or end its drain", Command: "muster cluster undrain " + name})
		case refusing(m) != "":
			c.add(name+" refuses samples", Step{When: "find the cause", On: name, Command: "muster cluster verify"})
		}
	}
}

// addConfiguration adds a lack of nodes, and the rings whose definitions tolerate no failure.
func (c *toleranceCauses) addConfiguration(st *state.State) {
	var staying []string
	for _, m := range st.Members() {
		if m.GetState() != clusterpb.MemberState_REMOVING {
			staying = append(staying, m.GetName())
		}
	}
	rings := st.Rings()
	nodes := len(staying)
	needed := MinTolerantNodes
	for _, r := range rings {
		needed = max(needed, tolerantNodes(r))
	}
	if nodes < needed {
		reason := fmt.Sprintf("the cluster needs %d nodes and has %d", needed, nodes)
		if nodes < len(st.Members()) {
			reason += " after the pending removals"
		}
		c.add(reason, Step{When: "join more nodes, each with a token", Command: "muster token create --role node"})
	}
	for _, r := range rings {
		c.addRing(r, staying, nodes < needed)
		if nodes == 1 && r.Quorum() > 1 {
			c.next = append(c.next, Step{
				When:    "or, to accept writes on this node alone",
				Command: "muster ring set " + r.Spec.GetName() + " --replication-factor 1",
			})
		}
	}
}

// tolerantNodes returns how many nodes a ring needs to keep a majority of its replicas after a failure.
func tolerantNodes(r *state.Ring) int { return max(r.RF()/2+2, MinTolerantNodes) }

// addRing adds the fields of a ring that tolerate no failure, with one command that corrects all of them.
func (c *toleranceCauses) addRing(r *state.Ring, staying []string, afterJoins bool) {
	var faults []string
	step := Step{When: "change the ring", Command: "muster ring set " + r.Spec.GetName()}
	if afterJoins {
		step.When = "when they have joined"
	}
	if r.RF() < MinTolerantNodes {
		faults = append(faults, fmt.Sprintf("replication factor %d", r.RF()))
		step.Command += fmt.Sprintf(" --replication-factor %d", MinTolerantNodes)
	}
	quorum := r.Spec.GetWriteQuorum()
	if quorum != clusterpb.WriteQuorum_MAJORITY { // with "one" queries need every replica, and with "all" writes do
		faults = append(faults, "write quorum "+strings.ToLower(quorum.String()))
		step.Command += " --write-quorum majority"
	}
	kept, added := tolerantNodeList(r, staying)
	if len(added) > 0 {
		faults = append(faults, "only "+state.ShortList(kept)+" in its node list")
	}
	nodes := slices.Concat(kept, added)
	if !slices.Equal(nodes, r.Spec.GetNodes()) {
		step.Command += " --nodes " + strings.Join(nodes, ",")
	}
	if len(faults) > 0 {
		c.add("ring "+r.Spec.GetName()+" has "+strings.Join(faults, " and "), step)
	}
}

// tolerantNodeList returns the staying members of a ring's node list, and the nodes that it lacks. These
// are placeholders if the operator has a choice, or must join them first.
func tolerantNodeList(r *state.Ring, staying []string) (kept, added []string) {
	listed := r.Spec.GetNodes()
	kept = slices.DeleteFunc(slices.Clone(listed), func(name string) bool { return !slices.Contains(staying, name) })
	missing := tolerantNodes(r) - len(kept)
	if len(listed) == 0 || missing <= 0 {
		return kept, nil
	}
	others := slices.DeleteFunc(slices.Clone(staying), func(name string) bool { return slices.Contains(kept, name) })
	if len(others) == missing {
		return kept, others
	}
	return kept, slices.Repeat([]string{"NODE"}, missing)
}

// addTemporary adds the cause in a cluster whose members and rings suffice.
func (c *toleranceCauses) addTemporary(o *Status) {
	watch := Step{When: "wait, and check the progress", Command: "muster cluster status"}
	switch {
	case o.ToleranceLimit != "":
		watch.When = "wait until these samples are copied or expire, and resolve any problem"
		c.add(o.ToleranceLimit, append(o.acceptLossSteps(), watch)...)
	case o.Raft.Voters < MinTolerantNodes:
		c.add(fmt.Sprintf("the cluster needs %d voters and has %d until more nodes have caught up", MinTolerantNodes, o.Raft.Voters), watch)
	case o.Maintenance:
		c.add("maintenance keeps some slots from getting a spare replica", Step{When: "end it", Command: "muster settings set maintenance=false"})
	default:
		c.add("some slots have no spare replica yet", watch, Step{When: "if no slots are moving", Command: "muster ring rebalance"})
	}
}

// acceptLossSteps returns the steps of the first alarm about lost samples, for which copying waits.
func (o *Status) acceptLossSteps() []Step {
	for _, alarm := range o.Alarms {
		if len(alarm.Next) > 0 && alarm.Next[0].Command == acceptLossCommand {
			return slices.Clone(alarm.Next)
		}
	}
	return nil
}
