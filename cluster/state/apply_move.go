package state

import "github.com/muster-metrics/muster/proto/clusterpb"

// A ring's move has these states:
//
//	none      ──▶ running     requested (RebalanceRing) or necessary (BeginMove)
//	running   ──▶ none        EndMove: all slots are on their planned replicas
//	running   ──▶ cancelled   cancelled by an operator
//	cancelled ──▶ running     requested or necessary again
//
// The planned replicas are not stored: the planner recomputes them from the current table. A new
// leader can therefore continue a running move, and a cancelled move leaves a valid table.

// rebalanceRing starts or cancels a redistribution of a ring's slots at an operator's request.
func rebalanceRing(e *edit, c *clusterpb.RebalanceRing) (uint64, *clusterpb.Refusal) {
	if r := checkName("name", "ring name", c.GetName()); r != nil {
		return 0, r
	}
	old := e.next.Ring(c.GetName())
	if old == nil {
		return 0, NotFound("there is no ring %s", c.GetName())
	}
	if r := e.expect("ring", c.GetName(), old.Spec.GetVersion()); r != nil {
		return 0, r
	}
	if c.GetCancel() {
		return cancelMove(e, old)
	}
	move := copyOf(old.Spec.GetMove())
	if !IsMoveRunning(move) {
		move = &clusterpb.Move{Since: e.rev, SinceMs: e.timeMs, By: e.requester(), Cause: clusterpb.MoveCause_MOVE_REBALANCE}
		e.setEvent("ring rebalance begun", c.GetName(), "")
	} else {
		e.setEvent("ring rebalance asked for", c.GetName(), "it joins the move that is under way")
	}
	move.Asked = e.rev
	e.setMove(old, move)
	return old.Spec.GetVersion(), nil
}

// cancelMove stops the redistribution of a ring's slots and leaves them where they are. It refuses
// if slots must still leave a member that is being removed, or if slots are missing replicas.
func cancelMove(e *edit, old *Ring) (uint64, *clusterpb.Refusal) {
	name := old.Spec.GetName()
	if leaving := e.next.LeavingMembers(old); len(leaving) > 0 {
		return 0, Unsafe("", "ring %s: %s is being removed and its slots have to leave it: `muster cluster remove %s --cancel` ends that", name, leaving[0], leaving[0])
	}
	if n := e.next.countOffTarget(old) + e.next.countToReplace(old); n > 0 {
		return 0, Unsafe("", "ring %s: %s not the replicas or the quorum that the ring promises, and a repair is not cancelled: `muster ring show %s` tells how far it is", name, countWithVerb(n, "slot"), name)
	}
	move := copyOf(old.Spec.GetMove())
	members, operator := PlanRevisions(&e.next, old)
	switch {
	case move.GetCancelled() != 0 && members <= old.Spec.GetFollowed():
		return old.Spec.GetVersion(), nil // the slot move is already cancelled
	case move == nil && (members <= operator || members <= old.Spec.GetFollowed()):
		return 0, Unsafe("", "ring %s: no move is under way: `muster ring show %s`", name, name)
	case move == nil: // a node has just joined, and the leader has not started moving slots to it
		move = &clusterpb.Move{Since: e.rev, SinceMs: e.timeMs, Cause: clusterpb.MoveCause_MOVE_JOIN, Nodes: e.next.joinedMembers(old), Asked: e.rev}
	}
	move.Cancelled, move.CancelledMs, move.CancelledBy = e.rev, e.timeMs, e.requester()
	e.setEvent("ring move cancelled", name, "after "+Plural(int(move.GetMoved()), "step"))
	e.setMove(old, move)
	return old.Spec.GetVersion(), nil
}

// countWithVerb formats a count with a verb, such as "1 slot has" or "2 slots have".
func countWithVerb(n int, thing string) string {
	if n == 1 {
		return "1 " + thing + " has"
	}
	return Plural(n, thing) + " have"
}

// beginMove records that the leader has started to redistribute a ring's slots on its own
// initiative.
func beginMove(e *edit, c *clusterpb.BeginMove) (uint64, *clusterpb.Refusal) {
	old, r := e.existingRing(c.GetRing())
	if r != nil {
		return 0, r
	}
	last := clusterpb.MoveCause_MOVE_REPAIR
	if e.next.Supports(featureHealing) {
		last = clusterpb.MoveCause_MOVE_RETURN
	}
	if c.GetCause() <= clusterpb.MoveCause_MOVE_CAUSE_UNSPECIFIED || c.GetCause() > last || len(c.GetNodes()) > maxMembers {
		return 0, Invalid("cause", "a move of cause %d for %s", c.GetCause(), Plural(len(c.GetNodes()), "node"))
	}
	move := copyOf(old.Spec.GetMove())
	action := "ring move goes on"
	if !IsMoveRunning(move) {
		move, action = &clusterpb.Move{Since: e.rev, SinceMs: e.timeMs, Asked: e.rev}, "ring move begun"
	}
	move.Cause, move.By = c.GetCause(), Truncate(c.GetBy(), maxActor)
	move.Nodes = make([]string, 0, len(c.GetNodes()))
	for _, n := range c.GetNodes() {
		move.Nodes = append(move.Nodes, Truncate(n, maxActor))
	}
	e.setEvent(action, old.Spec.GetName(), "")
	e.setMove(old, move)
	return old.Spec.GetVersion(), nil
}

// endMove ends the redistribution of a ring's slots once the leader has found all slots on their
// planned replicas.
func endMove(e *edit, c *clusterpb.EndMove) (uint64, *clusterpb.Refusal) {
	old, r := e.existingRing(c.GetRing())
	if r != nil {
		return 0, r
	}
	move := old.Spec.GetMove()
	if move.GetAsked() != c.GetAsked() {
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "asked", "ring %s: a move was asked for at revision %d: look again", old.Spec.GetName(), move.GetAsked())
	}
	next := copyOf(old.Spec)
	next.Move, next.Followed = nil, max(next.GetFollowed(), min(c.GetFollowed(), e.rev))
	if IsMoveRunning(move) {
		e.setEvent("ring move done", old.Spec.GetName(), "after "+Plural(int(move.GetMoved()), "step"))
		e.addFieldChanges("ring", next.GetName(), moveEventFields(move), moveEventFields(nil))
	}
	e.setRing(&Ring{Spec: next, Table: old.Table})
	e.changed.Rings = true
	return next.GetVersion(), nil
}

// existingRing returns the ring with the given ID, or a refusal if it is unknown or deleted.
func (e *edit) existingRing(id uint64) (*Ring, *clusterpb.Refusal) {
	old, r := e.ringByID(id)
	if r == nil && old.Deleted() {
		return nil, NotFound("ring %s was deleted at revision %d", old.Spec.GetName(), old.Spec.GetDeleted())
	}
	return old, r
}

// setMove stores the status of a ring's slot move. Cancelling a move marks the ring as up to date,
// so members that have already joined do not receive slots automatically.
func (e *edit) setMove(old *Ring, move *clusterpb.Move) {
	next := copyOf(old.Spec)
	next.Move = move
	if move.GetCancelled() == e.rev {
		next.Followed = e.rev
	}
	e.addFieldChanges("ring", next.GetName(), moveEventFields(old.Spec.GetMove()), moveEventFields(move))
	e.setRing(&Ring{Spec: next, Table: old.Table})
	e.changed.Rings = true
}

// withMovedSteps returns the ring's spec with the given number of slot changes added to the
// progress counter of its running slot move, if it has one.
func withMovedSteps(spec *clusterpb.Ring, steps int) *clusterpb.Ring {
	if !IsMoveRunning(spec.GetMove()) {
		return spec
	}
	next := copyOf(spec)
	next.Move.Moved += uint64(steps)
	return next
}
