package clusterstatus

import (
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Move is the progress of moving a ring's slots.
type Move struct {
	State         string       `json:"state"` // status of the slot move: "moving", "waiting" or "cancelled"
	Cause         string       `json:"cause"`
	Nodes         []string     `json:"nodes,omitempty"`
	By            string       `json:"by,omitempty"`
	Since         string       `json:"since,omitempty"`
	SinceRevision uint64       `json:"since_revision,omitempty"`
	Moved         int          `json:"moved"`
	Left          int          `json:"left"`
	Percent       int          `json:"percent"`
	ETASeconds    *int64       `json:"eta_seconds,omitempty"`
	Gains         []gainObject `json:"gains"`
	HeldUpBy      []string     `json:"held_up_by,omitempty"`
	Cancelled     string       `json:"cancelled,omitempty"`
	CancelledBy   string       `json:"cancelled_by,omitempty"`
	Text          string       `json:"text"` // human-readable one-line summary
}

// gainObject counts the slots and series that a node has yet to receive while a ring is rebalanced.
type gainObject struct {
	Node   string `json:"node"`
	Slots  int    `json:"slots"`
	Series int64  `json:"series"`
}

// MoveOf returns the progress of the ring's slot move and the number of slots still moving. It
// returns nil if there is no move.
func MoveOf(st *state.State, r *state.Ring, plan state.Planner, healths []*clusterpb.Health) (m *Move, moving int) {
	p := health.MoveProgress(st, r, plan, healths, time.Now().UnixMilli())
	if p == nil {
		return nil, 0
	}
	if !p.Cancelled {
		moving = p.Slots
	}
	o := &Move{
		State: "moving", Cause: p.Cause, Nodes: p.Nodes, By: p.By, SinceRevision: p.Since,
		Moved: p.Moved, Left: p.Left, Percent: p.Percent(), Gains: []gainObject{}, HeldUpBy: p.WaitsFor, Text: p.String(),
	}
	if p.SinceMs != 0 {
		o.Since = timeText(p.SinceMs)
	}
	for _, g := range p.Gains {
		o.Gains = append(o.Gains, gainObject(g))
	}
	switch {
	case p.Cancelled:
		o.State, o.Cancelled, o.CancelledBy = "cancelled", timeText(p.CancelledMs), p.CancelledBy
	case len(p.WaitsFor) > 0:
		o.State = "waiting"
	default:
		seconds := int64(p.ETA / time.Second)
		o.ETASeconds = &seconds
	}
	return o, moving
}

// WaitingFor returns the nodes that have yet to confirm the end of the given epochs, and may
// therefore still be using them for writes.
func WaitingFor(st *state.State, epochs []ring.Epoch, healths []*clusterpb.Health) []string {
	nodes := map[string]bool{}
	for _, e := range epochs {
		for k := range e.Replicas.Len() {
			store := e.Replicas.At(k)
			node := st.Store(store).GetNode()
			if !st.Lost(store) && health.Of(healths, node).GetReport().GetAnnounced() < e.To {
				nodes[node] = true
			}
		}
	}
	return append([]string{}, slices.Sorted(maps.Keys(nodes))...)
}
