package state

import "github.com/muster-metrics/muster/proto/clusterpb"

// How a member leaves, temporarily or for good:
//
//	JOINING ──▶ ACTIVE ◀──────▶ DRAINING      drain, undrain, another process
//	   │          ▲  │              │
//	   │   cancel │  │ remove       │ remove
//	   │          │  ▼              ▼
//	   └───────▶ REMOVING ──▶ (removed)       by the leader, once its store is emptied
//
// A forced removal is possible in every state and takes effect at once. Each arrow is one
// command, so a crash loses nothing: the next leader sees from the state what is left to do
// (health.RemovalProgress).

// maxReason limits the reason that an operator gives, bytes.
const maxReason = 256

// drainMember takes a node out of service for a while, or puts it back.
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
	// The state alone knows which nodes drain, and not which ones are down. The leader checks
	// that as well before it proposes the command.
	if r := e.next.CheckDrain(old, Draining); r != nil {
		return 0, r
	}
	next := copyOf(old)
	next.State, next.Departure = clusterpb.MemberState_DRAINING, e.departure(c.GetReason())
	next.Departure.Process = c.GetProcess()
	return e.replaceMember(old, next, "member draining", next.GetDeparture().GetReason())
}

// undrain ends the drain that this process of the node began; 0: any process.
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
