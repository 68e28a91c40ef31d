package health

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// departureDelay is how long a drain or a removal waits at most while other nodes fetch
	// samples. It is less than commands and service managers wait for a drain.
	departureDelay = time.Minute
	// stuckRepair is how old a repair that does not get on may be before people should look.
	stuckRepair = 5 * time.Minute
)

// StoreRepair is how far a node is with fetching the samples that its store lacks.
type StoreRepair struct {
	Node string
	// Minutes is in how many minutes samples may be missing.
	Minutes int64
	// Percent is how many of them were compared with the other replicas, 0 to 99.
	Percent int
	// Samples is how many were fetched so far.
	Samples int64
	// SinceMs is when the node began, Unix milliseconds; 0: it has not yet.
	SinceMs int64
	// ETA is how long it still takes; 0 if that is not known.
	ETA time.Duration
	// WaitsFor is why it does not get on; "" if it does.
	WaitsFor string
	// Away says that the leader does not hear the node.
	Away bool
	// Backfill says that the node copies epochs as a backfill target.
	Backfill bool
}

// StoreRepairs lists the nodes whose stores lack samples, according to their own reports and to
// those of the members whose samples did not reach them.
func StoreRepairs(s *state.State, healths []*clusterpb.Health) []StoreRepair {
	if !s.Supports(state.Healing) {
		return nil // nobody fetches anything yet, and all replicas are compared when they begin to
	}
	silent := NotHeardFor(healths, ContactTimeout(healths...))
	missed := map[string]int64{}
	for _, h := range healths {
		if silent(s.Member(h.GetReport().GetNode())) != "" {
			continue // what it knew may be out of date
		}
		for _, m := range h.GetReport().GetMissedStores() {
			missed[string(m.GetStore())] = max(missed[string(m.GetStore())], m.GetMinutes())
		}
	}
	var out []StoreRepair
	for _, m := range s.Members() {
		own := Of(healths, m.GetName()).GetReport().GetRepair()
		r := StoreRepair{
			Node: m.GetName(), Away: silent(m) != "",
			Minutes: max(own.GetMinutes(), missed[string(s.Store(state.StoreOf(m.GetStore())).GetId())]),
		}
		if own == nil && r.Minutes == 0 {
			if r.WaitsFor = backfillObstacle(s, m, healths); r.WaitsFor == "" || r.Away {
				continue
			}
			r.Backfill = true
		}
		if own != nil && !r.Away {
			r.Samples, r.SinceMs, r.WaitsFor = own.GetSamples(), own.GetSinceMs(), own.GetHeldUpBy()
			r.Backfill = own.GetBackfill()
			r.ETA = time.Duration(own.GetLeftMs()) * time.Millisecond
			r.Percent = int(min(own.GetDoneMinutes()*100/max(r.Minutes, 1), 99))
		}
		out = append(out, r)
	}
	return out
}

// backfillObstacle says why the epochs of a member's lost disk cannot be closed, which they must be
// before they get backfill targets; "" if nothing is in the way.
func backfillObstacle(s *state.State, m *clusterpb.Member, healths []*clusterpb.Health) string {
	for _, store := range s.Stores() {
		if n := state.StoreOf(store.GetNumber()); store.GetNode() == m.GetName() && s.Lost(n) && s.Supports(state.Backfill) {
			if waits := unannouncedStores(s, s.AllRings(), n, healths); len(waits) > 0 {
				return waits[0]
			}
		}
	}
	return ""
}

// IsStuck says whether the repair has not ended for minutes and does not get on.
func (r StoreRepair) IsStuck(now int64) bool {
	return r.WaitsFor != "" && r.SinceMs != 0 && now-r.SinceMs >= stuckRepair.Milliseconds()
}

// String describes the repair in one line.
func (r StoreRepair) String() string {
	text, done := r.Node+" lacks samples", "compared"
	if r.Backfill {
		text, done = r.Node+" backfills samples", "done"
	}
	if r.Minutes > 0 {
		text += " of " + minutesText(r.Minutes)
	}
	switch {
	case r.Away:
		return text + " and fetches them when it is back"
	case r.SinceMs == 0 && r.Backfill:
		return "the backfill of the lost disk of " + r.Node + " waits: " + r.WaitsFor
	case r.SinceMs == 0:
		return text + " and fetches them soon"
	}
	text += fmt.Sprintf(", %d%% %s", r.Percent, done)
	switch {
	case r.WaitsFor != "":
		return text + "; waits: " + r.WaitsFor
	case r.ETA > 0:
		return text + ", about " + r.ETA.Round(time.Second).String() + " left"
	default:
		return text
	}
}

func minutesText(n int64) string {
	const hour, day = 60, 24 * 60
	switch {
	case n >= 2*day:
		return state.Plural(int(n/day), "day")
	case n >= 2*hour:
		return state.Plural(int(n/hour), "hour")
	default:
		return state.Plural(int(n), "minute")
	}
}

// repairsBeside describes the repairs of other nodes that run while this one leaves. Its copy of
// what they lack may be the last but one.
func repairsBeside(s *state.State, name string, healths []*clusterpb.Health) (texts []string) {
	for _, r := range StoreRepairs(s, healths) {
		if r.Node != name && !r.Away {
			texts = append(texts, r.String())
		}
	}
	return texts
}
