package state

import "github.com/muster-metrics/muster/proto/clusterpb"

// A member leaves temporarily (drain) or permanently (removal) through these states:
//
//	JOINING  ──▶ ACTIVE                    activation
//	ACTIVE   ──▶ DRAINING                  drain
//	DRAINING ──▶ ACTIVE                    undrain, or a restart of the node
//	any      ──▶ REMOVING                  remove
//	REMOVING ──▶ ACTIVE or JOINING         cancel the removal
//	REMOVING ──▶ (removed)                 by the leader, once the store is emptied
//
// A forced removal is possible in every state and takes effect immediately. Each transition is one
// command, so a crash loses no progress: the next leader derives the remaining work from the state
// (see health.RemovalProgress).

// maxReason is the maximum length of an operator's reason for a drain or removal, in bytes.
const maxReason = 256

// drainMember takes a node out of service temporarily, or returns it to service.
func drainMember(e *edit, c *clusterpb.DrainMember) (uint64, *clusterpb.Refusal) {
	old, r := e.member(c.GetName())
	if r != nil {
		return 0, r
	}
	if c.GetUndo() {
		return undrain(e, old, c.GetProcess())
	}
	switch old.GetState() {
	case clusterpb.MemberState_ACTIVE:
	case clusterpb.MemberState_DRAINING:
		if c.GetProcess() == old.GetDeparture().GetProcess() {
			return old.GetVersion(), nil
		}
	case clusterpb.MemberState_REMOVING:
		return 0, Unsafe("", "%s is being removed since revision %d: nothing is left to drain", old.GetName(), old.GetDeparture().GetRevision())
	default:
		return 0, Unsafe("", "%s is joining still: wait until it is active, or stop it", old.GetName())
	}
	// The state only records which nodes are draining, not which are down. The leader checks for
	// down nodes before it proposes the command.
	if r := e.next.CheckDrain(old, Draining); r != nil {
		return 0, r
	}
	next := copyOf(old)
	next.State, next.Departure = clusterpb.MemberState_DRAINING, e.departure(c.GetReason())
	next.Departure.Process = c.GetProcess()
	return e.replaceMember(old, next, "member draining", next.GetDeparture().GetReason())
}

// undrain returns a draining member to service, provided that the drain was requested for the given
// process ID, which identifies one run of the node. ID 0 matches any drain.
func undrain(e *edit, old *clusterpb.Member, process uint64) (uint64, *clusterpb.Refusal) {
	switch {
	case old.GetState() == clusterpb.MemberState_REMOVING:
		return 0, Unsafe("", "%s is being removed, not drained: `muster cluster remove %s --cancel` ends that", old.GetName(), old.GetName())
	case old.GetState() != clusterpb.MemberState_DRAINING,
		process != 0 && process != old.GetDeparture().GetProcess():
		return old.GetVersion(), nil
	}
	next := copyOf(old)
	next.State, next.Departure = clusterpb.MemberState_ACTIVE, nil
	return e.replaceMember(old, next, "member undrained", "")
}

func (e *edit) departure(reason string) *clusterpb.Departure {
	return &clusterpb.Departure{Revision: e.rev, SinceMs: e.timeMs, Reason: Truncate(reason, maxReason)}
}
