package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Stage is a stage in the removal of a member.
type Stage string

// The stages of a removal, in order.
const (
	StageMoving   Stage = "moving"   // the member's slots move to other nodes
	StageClosing  Stage = "closing"  // writes may still be routed by the old slot table
	StageEmptying Stage = "emptying" // the member uploads its blocks, and other nodes copy its samples
	StageLeaving  Stage = "leaving"  // another node replaces the member as a Raft voter, then the member is removed
)

// Removal is the progress of a member's removal. It is derived from the control state and the
// health reports, so a new leader can continue the removal.
type Removal struct {
	Stage Stage
	// SinceMs is the start time of the removal, in Unix milliseconds.
	SinceMs int64
	// Slots counts the slot replicas that still have to move.
	Slots int
	// Epochs is the number of epochs that include the member's store and have ended but are not
	// closed yet.
	Epochs int
	// WaitsFor lists the reasons why the removal is waiting.
	WaitsFor []string
	// Progress is the progress message that the member reports while it hands over its data.
	Progress string
}

// RemovalProgress returns the progress of a member's removal, or nil if the member is not being
// removed. now is in Unix milliseconds.
func RemovalProgress(s *state.State, name string, healths []*clusterpb.Health, now int64) *Removal {
	m := s.Member(name)
	if m.GetState() != clusterpb.MemberState_REMOVING {
		return nil
	}
	st := state.StoreOf(m.GetStore())
	d := s.StoreUse(st)
	r := &Removal{Stage: StageLeaving, SinceMs: m.GetDeparture().GetSinceMs(), Slots: d.Slots, Epochs: d.Open}
	h := Of(healths, name)
	r.Progress = h.GetReport().GetRemovalProgress()
	emptied := s.Store(st).GetEmptied() != 0
	if emptied && !s.BucketIsEnough(st) {
		r.WaitsFor = StillNeeded(s, st, healths, now)
	}
	switch {
	case r.Slots > 0:
		r.Stage = StageMoving
		r.WaitsFor = append(moveObstacles(s, st, healths), unannouncedStores(s, s.AllRings(), 0, healths)...)
		if s.Settings().GetMaintenance() {
			r.WaitsFor = append([]string{maintenanceText}, r.WaitsFor...)
		}
	case r.Epochs > 0:
		r.Stage = StageClosing
		r.WaitsFor = unannouncedStores(s, s.AllRings(), st, healths)
	case !emptied && (d.Past || m.GetActivated() != 0):
		r.Stage = StageEmptying
		if why := AbsentOrDraining(healths)(m); why != "" {
			r.WaitsFor = []string{name + " " + why}
		}
	case len(r.WaitsFor) > 0:
		r.Stage, r.Progress = StageEmptying, "other nodes are copying its samples"
		for _, repair := range StoreRepairs(s, healths) {
			if i := slices.Index(r.WaitsFor, repair.Node+unfinishedCopying); i >= 0 {
				r.WaitsFor[i] = repair.String()
			}
		}
	case h.GetRole() == state.RoleLeader:
		r.WaitsFor = []string{name + " is the leader, and no other voter is ready to take over yet"}
	case h.GetRole() == state.RoleVoter:
		r.WaitsFor = []string{name + " is a voter, and no other node is ready to replace it yet"}
	case m.GetActivated() != 0 && now-r.SinceMs < departureDelay.Milliseconds():
		r.WaitsFor = repairsOnOtherNodes(s, name, healths)
	}
	return r
}

// moveObstacles returns the reasons why a store's slots cannot move: a ring has too few nodes, or
// some of its nodes are unavailable.
func moveObstacles(s *state.State, st ring.Store, healths []*clusterpb.Health) []string {
	var out []string
	absent := AbsentOrDraining(healths)
	for _, r := range s.Rings() {
		if r.Table.Held()[st] == 0 {
			continue
		}
		nodes := s.Eligible(r)
		if len(nodes) < r.RF() {
			out = append(out, fmt.Sprintf("ring %s has only %d other nodes for %d replicas", r.Spec.GetName(), len(nodes), r.RF()))
		}
		for _, node := range nodes {
			m := s.Holder(node.Store)
			if why := absent(m); why != "" {
				out = append(out, m.GetName()+" "+why+" and cannot receive slots")
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// unannouncedStores returns a message for each store that has not yet confirmed the slot table that
// ended an open epoch of the given rings. If st is not 0, only epochs that include st are
// considered.
func unannouncedStores(s *state.State, rings []*state.Ring, st ring.Store, healths []*clusterpb.Health) []string {
	type waiting struct {
		epochs int
		to     uint64
		since  int64
	}
	by := map[ring.Store]waiting{}
	announced := announcedBy(s, healths)
	for _, r := range rings {
		for _, e := range r.Table.Open() {
			if st != 0 && !e.Replicas.Has(st) {
				continue
			}
			for i := range e.Replicas.Len() {
				other := e.Replicas.At(i)
				if s.Lost(other) || announced[other] >= e.To {
					continue
				}
				w := by[other]
				if w.epochs++; w.epochs == 1 || e.End < w.since {
					w.since = e.End
				}
				w.to = max(w.to, e.To)
				by[other] = w
			}
		}
	}
	var out []string
	for other, w := range by {
		out = append(out, fmt.Sprintf("%s has not confirmed the slot table of revision %d (%d slots waiting since %s)",
			s.Store(other).GetNode(), w.to, w.epochs, state.TimeText(w.since)))
	}
	slices.Sort(out)
	return out
}

// announcedBy returns the newest control state revision that each store has confirmed in its health
// report.
func announcedBy(s *state.State, healths []*clusterpb.Health) map[ring.Store]uint64 {
	out := map[ring.Store]uint64{}
	for _, h := range healths {
		r := h.GetReport()
		m := s.Member(r.GetNode())
		if st := s.Store(state.StoreOf(m.GetStore())); m != nil && st != nil && slices.Equal(st.GetId(), r.GetStoreId()) {
			out[state.StoreOf(m.GetStore())] = r.GetAnnounced()
		}
	}
	return out
}

// String describes the removal in one line.
func (r *Removal) String() string {
	var text string
	switch r.Stage {
	case StageMoving:
		text = fmt.Sprintf("moving: %d slots left", r.Slots)
	case StageClosing:
		text = fmt.Sprintf("closing: nodes are switching to the new slot table, %d slots left", r.Epochs)
	case StageEmptying:
		text = "emptying"
		if r.Progress != "" {
			text += ": " + r.Progress
		}
	default:
		text = string(r.Stage)
	}
	if len(r.WaitsFor) > 0 {
		text += "; waiting: " + strings.Join(r.WaitsFor, ", ")
	}
	return text
}

// Drain is the progress of a member's drain.
type Drain struct {
	// SinceMs is the start time of the drain, in Unix milliseconds.
	SinceMs int64
	// WaitsFor lists the reasons why the node may not be stopped yet. If it is empty, the node may
	// be stopped.
	WaitsFor []string
	// Repairs describes the repairs running on other nodes. The drain waits for them for at most
	// departureDelay.
	Repairs []string
}

// RefuseDrain returns a refusal if a slot's write quorum needs the member, and nil otherwise.
func RefuseDrain(s *state.State, m *clusterpb.Member, healths []*clusterpb.Health) *clusterpb.Refusal {
	return s.CheckDrain(m, AbsentOrDraining(withoutMember(s, healths, m.GetName())).OrElse(RefusingSamples(healths)))
}

// DrainProgress returns the progress of a member's drain, or nil if the member is not draining. now
// is in Unix milliseconds.
func DrainProgress(s *state.State, name string, healths []*clusterpb.Health, now int64) *Drain {
	m := s.Member(name)
	if m.GetState() != clusterpb.MemberState_DRAINING {
		return nil
	}
	d := &Drain{SinceMs: m.GetDeparture().GetSinceMs()}
	wait := func(format string, args ...any) { d.WaitsFor = append(d.WaitsFor, fmt.Sprintf(format, args...)) }
	h := Of(healths, name)
	voters, _ := countVoters(healths, s, NotHeardFor(healths, ContactTimeout(healths...)))
	switch r := h.GetReport(); {
	case !HeardWithin(h, RecentContact(h)):
		if h.GetImpaired() == nil {
			return d // the node has already stopped
		}
	case r.GetProcess() != m.GetDeparture().GetProcess():
		wait("%s was restarted, which ends the drain", name)
	case r.GetApplied() < m.GetDeparture().GetRevision():
		wait("%s has not received the drain command yet", name)
	case h.GetRole() == state.RoleLeader && voters > 1: // a sole voter cannot transfer leadership
		wait("%s is the leader and will transfer leadership as soon as another voter is ready", name)
	}
	if r := RefuseDrain(s, m, healths); r != nil { // another member may have failed since the drain began
		wait("%s", r.GetMessage())
	}
	d.Repairs = repairsOnOtherNodes(s, name, healths)
	if now-d.SinceMs < departureDelay.Milliseconds() {
		d.WaitsFor = append(d.WaitsFor, d.Repairs...)
	}
	return d
}
