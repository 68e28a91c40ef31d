package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Stage of a removal.
type Stage string

// The stages of a removal, in their order.
const (
	StageMoving   Stage = "moving"   // its slots move to other nodes
	StageClosing  Stage = "closing"  // writes by the old slot table may still begin
	StageEmptying Stage = "emptying" // it ships its blocks, and other nodes backfill them
	StageLeaving  Stage = "leaving"  // another node takes its vote, then it is removed
)

// Removal is the progress of a member's removal. It follows from the state and the health
// reports, so that any leader can continue the removal.
type Removal struct {
	Stage Stage
	// SinceMs is when it began, Unix milliseconds.
	SinceMs int64
	// Slots counts the slot replicas that still have to move.
	Slots int
	// Epochs counts the ended epochs with the member's store that are not closed.
	Epochs int
	// WaitsFor lists what the removal waits for, and since when.
	WaitsFor []string
	// Progress is what the member itself reports while it empties its store.
	Progress string
}

// RemovalProgress is the progress of a member's removal; nil if it is not being removed. now is in
// Unix milliseconds.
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
	if emptied && !s.BucketIsEnough(st) && s.Supports(state.Backfill) { // before that version a custodian has the blocks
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
		} else if !s.Supports(state.Backfill) && !m.GetDeparture().GetBucketIsEnough() {
			r.WaitsFor = []string{backfillNeedsUpgrade}
		}
	case len(r.WaitsFor) > 0:
		r.Stage, r.Progress = StageEmptying, "other nodes copy its samples"
		for _, repair := range StoreRepairs(s, healths) {
			if i := slices.Index(r.WaitsFor, repair.Node+unfinishedBackfill); i >= 0 {
				r.WaitsFor[i] = repair.String()
			}
		}
	case h.GetRole() == state.RoleLeader:
		r.WaitsFor = []string{name + " leads, and no other voter was fit to take over yet"}
	case h.GetRole() == state.RoleVoter:
		r.WaitsFor = []string{name + " votes, and no other node was fit to take its vote yet"}
	case m.GetActivated() != 0 && now-r.SinceMs < departureDelay.Milliseconds():
		r.WaitsFor = repairsBeside(s, name, healths)
	}
	return r
}

// moveObstacles says why slots of a store cannot move: a ring has too few nodes, or some
// are not available.
func moveObstacles(s *state.State, st ring.Store, healths []*clusterpb.Health) []string {
	var out []string
	absent := AbsentOrDraining(healths)
	for _, r := range s.Rings() {
		if r.Table.Held()[st] == 0 {
			continue
		}
		nodes := s.Eligible(r)
		if len(nodes) < r.RF() {
			out = append(out, fmt.Sprintf("ring %s has %d other nodes for %d replicas", r.Spec.GetName(), len(nodes), r.RF()))
		}
		for _, node := range nodes {
			m := s.Holder(node.Store)
			if why := absent(m); why != "" {
				out = append(out, m.GetName()+" "+why+" and takes no slot")
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// unannouncedStores lists the stores that have not yet announced the end of an epoch of
// these rings. With a store it considers only epochs that have it; 0: all.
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
		out = append(out, fmt.Sprintf("%s has not confirmed the slot table of revision %d: %d slots, since %s",
			s.Store(other).GetNode(), w.to, w.epochs, state.TimeText(w.since)))
	}
	slices.Sort(out)
	return out
}

// announcedBy is the newest revision that each store has announced, according to the
// health reports.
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
		text = fmt.Sprintf("closing: the nodes go over to the new slot table, %d slots are left", r.Epochs)
	case StageEmptying:
		text = "emptying"
		if r.Progress != "" {
			text += ": " + r.Progress
		}
	default:
		text = string(r.Stage)
	}
	if len(r.WaitsFor) > 0 {
		text += "; waits: " + strings.Join(r.WaitsFor, ", ")
	}
	return text
}

// Drain is the progress of a member's drain.
type Drain struct {
	// SinceMs is when it began, Unix milliseconds.
	SinceMs int64
	// WaitsFor lists what has to happen before the node may be stopped; empty: it may be
	// stopped now.
	WaitsFor []string
	// Repairs lists the other nodes that fetch samples which they lack. The drain waits for them
	// for a while only.
	Repairs []string
}

// DrainProgress is the progress of a member's drain; nil if it does not drain. now is in Unix
// milliseconds.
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
		return d // it has stopped already
	case r.GetProcess() != m.GetDeparture().GetProcess():
		wait("%s was started anew, which ends the drain", name)
	case r.GetApplied() < m.GetDeparture().GetRevision():
		wait("%s has not heard of it", name)
	case h.GetRole() == state.RoleLeader && voters > 1: // the only voter has nobody to hand over to
		wait("%s leads, and hands over as soon as another voter is fit", name)
	}
	d.Repairs = repairsBeside(s, name, healths)
	if now-d.SinceMs < departureDelay.Milliseconds() {
		d.WaitsFor = append(d.WaitsFor, d.Repairs...)
	}
	return d
}
