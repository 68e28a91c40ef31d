package health

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// departureDelay is the longest that a drain or a removal waits for repairs on other nodes. It
	// is shorter than the time that CLI commands and service managers wait for a drain.
	departureDelay = time.Minute
	// stuckRepair is the age at which a blocked repair needs an operator's attention.
	stuckRepair = 5 * time.Minute
)

// StoreRepair is a node's progress in fetching the samples that are missing from its store.
type StoreRepair struct {
	Node string
	// Minutes is the total length of the time ranges in which the store may be missing samples, in
	// minutes.
	Minutes int64
	// Percent is the percentage, from 0 to 99, of the time ranges under repair that has already been
	// compared with the other replicas.
	Percent int
	// Samples is the number of samples fetched so far.
	Samples int64
	// SinceMs is the start time of the repair in Unix milliseconds, or 0 if it has not started.
	SinceMs int64
	// ETA is the estimated remaining time, or 0 if unknown.
	ETA time.Duration
	// WaitsFor is the reason why the repair is blocked, or "" if it is making progress.
	WaitsFor string
	// Away is true if the node is not responding to the leader.
	Away bool
	// Copying is true if the node is copying past epochs.
	Copying bool
}

// StoreRepairs lists the nodes whose stores are missing samples, according to the nodes' own
// reports and the reports of the members that failed to send them samples.
func StoreRepairs(s *state.State, healths []*clusterpb.Health) []StoreRepair {
	silent := NotHeardFor(healths, ContactTimeout(healths...))
	missed := map[string]int64{}
	for _, h := range healths {
		if silent(s.Member(h.GetReport().GetNode())) != "" {
			continue // an unresponsive member's report may be out of date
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
			if r.WaitsFor = copyingObstacle(s, m, healths); r.WaitsFor == "" || r.Away {
				continue
			}
			r.Copying = true
		}
		if own != nil && !r.Away {
			r.Samples, r.SinceMs, r.WaitsFor = own.GetSamples(), own.GetSinceMs(), own.GetHeldUpBy()
			r.Copying = own.GetBackfill()
			r.ETA = time.Duration(own.GetLeftMs()) * time.Millisecond
			r.Percent = int(min(own.GetDoneMinutes()*100/max(r.Minutes, 1), 99))
		}
		out = append(out, r)
	}
	return out
}

// copyingObstacle returns the reason why the epochs of a member's lost disk cannot be closed to
// writes, or "" if nothing blocks them. Epochs must be closed before they can be copied.
func copyingObstacle(s *state.State, m *clusterpb.Member, healths []*clusterpb.Health) string {
	for _, store := range s.Stores() {
		if n := state.StoreOf(store.GetNumber()); store.GetNode() == m.GetName() && s.Lost(n) {
			if waits := unannouncedStores(s, s.AllRings(), n, healths); len(waits) > 0 {
				return waits[0]
			}
		}
	}
	return ""
}

// IsStuck reports whether the repair is blocked and started at least stuckRepair ago.
func (r StoreRepair) IsStuck(now int64) bool {
	return r.WaitsFor != "" && r.SinceMs != 0 && now-r.SinceMs >= stuckRepair.Milliseconds()
}

// String describes the repair in one line.
func (r StoreRepair) String() string {
	text, done := r.Node+" is missing ", "compared"
	if r.Copying {
		text, done = r.Node+" is copying ", "done"
	}
	if r.Minutes > 0 {
		text += minutesText(r.Minutes) + " of "
	}
	text += "samples"
	switch {
	case r.Away:
		return text + "; repair starts when it returns"
	case r.SinceMs == 0 && r.Copying:
		return "the copying for the lost disk of " + r.Node + " is waiting: " + r.WaitsFor
	case r.SinceMs == 0:
		return text + "; repair starts soon"
	}
	text += fmt.Sprintf(", %d%% %s", r.Percent, done)
	switch {
	case r.WaitsFor != "":
		return text + "; waiting: " + r.WaitsFor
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

// repairsOnOtherNodes describes the repairs running on nodes other than the named, departing node. The
// departing node may hold one of the last two copies of the samples that they are missing.
func repairsOnOtherNodes(s *state.State, name string, healths []*clusterpb.Health) (texts []string) {
	for _, r := range StoreRepairs(s, healths) {
		if r.Node != name && !r.Away {
			texts = append(texts, r.String())
		}
	}
	return texts
}
