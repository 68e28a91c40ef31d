package state

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// PlanRevisions returns the revisions of the latest changes that affect where a ring's slots
// belong. The first result is the latest activation or removal of a member. The second is the
// latest operator change to the ring's settings or to a member's weight or zone. Membership changes
// move slots automatically; operator changes only do so on request.
func PlanRevisions(st *State, r *Ring) (members, operator uint64) {
	operator = r.Spec.GetVersion()
	for _, m := range st.Members() {
		if !Eligible(m) || !inList(r, m.GetName()) {
			continue
		}
		if !IsAway(m) {
			members = max(members, m.GetActivated())
		}
		if m.GetWeighed() > m.GetActivated() {
			operator = max(operator, m.GetWeighed())
		}
	}
	for _, m := range st.RemovedMembers() {
		members = max(members, m.GetRevision())
	}
	return members, operator
}

// DueMove returns the slot move that the leader should start automatically, or nil if none is
// needed. A move is needed if a member with slots is being removed, if members joined, returned or
// were removed since the last move, or if slots are missing replicas. A replica on a lost store or
// on a node that has been down for a long time counts as missing.
func (s *State) DueMove(r *Ring) *clusterpb.BeginMove {
	move := &clusterpb.BeginMove{Ring: r.Spec.GetId()}
	if leaving := s.LeavingMembers(r); len(leaving) > 0 {
		move.Cause, move.Nodes, move.By = clusterpb.MoveCause_MOVE_REMOVAL, leaving, s.Member(leaving[0]).GetChangedBy()
		return move
	}
	unkept := s.countOffTarget(r) > 0 || s.countToReplace(r) > 0
	if members, operator := PlanRevisions(s, r); members > r.Spec.GetFollowed() && (members > operator || unkept) {
		move.Cause, move.Nodes = clusterpb.MoveCause_MOVE_JOIN, s.joinedMembers(r)
		switch {
		case len(move.GetNodes()) == 0:
			move.Cause = clusterpb.MoveCause_MOVE_REMOVAL
		case !slices.ContainsFunc(move.GetNodes(), func(name string) bool { return s.Member(name).GetAway() == 0 }):
			move.Cause = clusterpb.MoveCause_MOVE_RETURN
		}
		return move
	}
	if unkept {
		move.Cause, move.Nodes = clusterpb.MoveCause_MOVE_REPAIR, holdersAmong(s.awayMembers(r), r)
		return move
	}
	return nil
}

// countOffTarget counts the slots whose number of replicas or quorum differs from the ring's
// settings, given its eligible nodes.
func (s *State) countOffTarget(r *Ring) int {
	want, quorum := min(r.RF(), len(s.Eligible(r))), r.Quorum()
	return r.countSlots(func(_ int, slot *ring.Slot) bool { return slot.Replicas.Len() != want || slot.Quorum != quorum })
}

// countToReplace counts the slots with a replica that another store has to replace.
func (s *State) countToReplace(r *Ring) int {
	lasting := s.LastingReplicas(r)
	return r.countSlots(func(_ int, slot *ring.Slot) bool { return lasting(slot.Replicas) < slot.Replicas.Len() })
}

// LastingReplicas returns a function that counts the replicas in a set that need no replacement:
// their stores are not lost and their nodes are not marked as away (down for a long time). Away
// nodes keep their slots if the ring has too few other nodes.
func (s *State) LastingReplicas(r *Ring) func(ring.Set) int {
	away := map[ring.Store]bool{}
	for _, m := range s.awayMembers(r) {
		away[StoreOf(m.GetStore())] = true
	}
	return func(set ring.Set) int {
		n := 0
		for i := range set.Len() {
			if st := set.At(i); !s.Lost(st) && !away[st] {
				n++
			}
		}
		return n
	}
}

// awayMembers returns the members that have been down for so long that their slots in the ring move
// to other nodes.
func (s *State) awayMembers(r *Ring) []*clusterpb.Member {
	var out []*clusterpb.Member
	for _, m := range s.members {
		if IsAway(m) && Eligible(m) && inList(r, m.GetName()) {
			out = append(out, m)
		}
	}
	if len(out) == 0 {
		return nil
	}
	stays := s.Eligible(r)
	return slices.DeleteFunc(out, func(m *clusterpb.Member) bool {
		return slices.ContainsFunc(stays, func(n ring.Node) bool { return n.Store == StoreOf(m.GetStore()) })
	})
}

// LeavingMembers returns the names of the members that are being removed and still hold slots of
// the ring.
func (s *State) LeavingMembers(r *Ring) []string {
	stays := func(m *clusterpb.Member) bool { return m.GetState() != clusterpb.MemberState_REMOVING }
	return holdersAmong(slices.DeleteFunc(slices.Clone(s.members), stays), r)
}

// holdersAmong returns the names of the given members that hold slots of the ring.
func holdersAmong(members []*clusterpb.Member, r *Ring) (names []string) {
	if len(members) == 0 {
		return nil // the common case; skip Table.Held, which scans every slot
	}
	held := r.Table.Held()
	for _, m := range members {
		if held[StoreOf(m.GetStore())] > 0 {
			names = append(names, m.GetName())
		}
	}
	return names
}

// joinedMembers returns the names of the ring's members that joined or returned since its slots
// were last redistributed.
func (s *State) joinedMembers(r *Ring) []string {
	var out []string
	for _, m := range s.Members() {
		if Eligible(m) && !IsAway(m) && inList(r, m.GetName()) && m.GetActivated() > max(r.Spec.GetFollowed(), r.CreatedRevision()) {
			out = append(out, m.GetName())
		}
	}
	return out
}

// SlotsOffTarget counts the slots that do not have their planned replicas or the ring's quorum.
func SlotsOffTarget(r *Ring, target []ring.Set) int {
	quorum := r.Quorum()
	return r.countSlots(func(i int, s *ring.Slot) bool { return !s.Replicas.Same(target[i]) || s.Quorum != quorum })
}

// IsMoving reports whether the ring's slots are moving or will start to move automatically.
func (s *State) IsMoving(r *Ring) bool {
	return !r.Deleted() && (IsMoveRunning(r.Spec.GetMove()) || s.DueMove(r) != nil)
}

// IsMoveRunning reports whether a ring's slot move exists and has not been cancelled.
func IsMoveRunning(m *clusterpb.Move) bool { return m != nil && m.GetCancelled() == 0 }

// MoveCauseText describes why a ring's slots are moving, such as "n4, n5 joined".
func MoveCauseText(m *clusterpb.Move) string {
	nodes := missingNodesText(m.GetNodes())
	switch m.GetCause() {
	case clusterpb.MoveCause_MOVE_JOIN:
		if len(m.GetNodes()) == 0 {
			return "nodes have joined"
		}
		return nodes + " joined"
	case clusterpb.MoveCause_MOVE_REMOVAL:
		if len(m.GetNodes()) == 0 {
			return "a node was removed"
		}
		return "removal of " + nodes
	case clusterpb.MoveCause_MOVE_REPAIR:
		switch len(m.GetNodes()) {
		case 0:
			return "repair"
		case 1:
			return nodes + " is away"
		default:
			return nodes + " are away"
		}
	case clusterpb.MoveCause_MOVE_RETURN:
		return nodes + " came back"
	default:
		return strings.ToLower(strings.TrimPrefix(m.GetCause().String(), "MOVE_"))
	}
}
