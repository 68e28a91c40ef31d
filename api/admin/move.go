package admin

import (
	"net/http"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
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

// moveOf returns the progress of the ring's slot move and the number of slots still moving. It
// returns nil if there is no move.
func moveOf(st *state.State, r *state.Ring, plan state.Planner, healths []*clusterpb.Health) (m *Move, moving int) {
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

// rebalance makes the leader move a ring's slots to match its nodes, weights and zones.
// `?cancel=true` leaves the slots where they are. It responds once the command is committed. A dry
// run responds with a preview of the slot moves.
func (a *ringAPI) rebalance(w http.ResponseWriter, r *http.Request) {
	cancel, err := boolParameter(r, "cancel")
	var dry bool
	if err == nil {
		dry, err = isDryRun(r)
	}
	ask := func(*http.Request) (change, error) { return rebalanceChange(r.PathValue("name"), cancel), err }
	if err != nil || !dry || cancel {
		a.change(ask).ServeHTTP(w, r)
		return
	}
	c, _ := ask(r)
	if err := a.checkRefusal(r, c); err != nil {
		a.fail(w, r, err)
		return
	}
	a.read(a.plan).ServeHTTP(w, r)
}

func rebalanceChange(name string, cancel bool) change {
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_RebalanceRing{
			RebalanceRing: &clusterpb.RebalanceRing{Name: name, Cancel: cancel},
		}},
		current: showRing(name),
	}
}

// checkRefusal performs a dry run of a change and returns its refusal, or nil if the change would
// be accepted.
func (a *ringAPI) checkRefusal(r *http.Request, c change) error {
	if err := setCallerAndVersion(r, c.command); err != nil {
		return err
	}
	answer, err := a.rehearse(r.Context(), c.command)
	if err != nil {
		return err
	}
	if answer.GetRefusal() != nil {
		return a.refused(answer.GetRefusal(), c)
	}
	return nil
}
