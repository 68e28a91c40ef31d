package admin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// drainObject is the progress of draining a node, which takes it out of service so that it can be
// stopped safely.
type drainObject struct {
	Since  string `json:"since"`
	Reason string `json:"reason,omitempty"`
	// Stoppable is true if the node is safe to stop. Otherwise Waits lists what the drain is
	// waiting for.
	Stoppable bool     `json:"stoppable"`
	Waits     []string `json:"waits,omitempty"`
	// Repairs lists other nodes that are still fetching missing samples. The drain waits for these
	// repairs only for a limited time.
	Repairs []string `json:"repairs,omitempty"`
}

// removalObject is the progress of removing a member from the cluster.
type removalObject struct {
	Since          string   `json:"since"`
	Reason         string   `json:"reason,omitempty"`
	BucketIsEnough bool     `json:"bucket_is_enough"`
	Stage          string   `json:"stage"`
	Slots          int      `json:"slots"`
	Epochs         int      `json:"epochs"`
	HeldUpBy       []string `json:"held_up_by,omitempty"`
	Text           string   `json:"text"` // human-readable one-line summary
}

// memberWithDeparture returns a member with the progress of its drain or removal, if any.
func memberWithDeparture(st *state.State, m *clusterpb.Member, healths []*clusterpb.Health) object {
	o, now := memberOf(st, m), time.Now().UnixMilli()
	body, d := o.body.(Member), m.GetDeparture()
	body.RemoteWriteURL, body.TLSServerName = remoteWriteURL(st, m, health.Of(healths, m.GetName()).GetReport())
	if drain := health.DrainProgress(st, m.GetName(), healths, now); drain != nil {
		body.Drain = &drainObject{timeText(drain.SinceMs), d.GetReason(), len(drain.WaitsFor) == 0, drain.WaitsFor, drain.Repairs}
	}
	if r := health.RemovalProgress(st, m.GetName(), healths, now); r != nil {
		body.Removal = &removalObject{
			Since: timeText(r.SinceMs), Reason: d.GetReason(), BucketIsEnough: d.GetBucketIsEnough(),
			Stage: string(r.Stage), Slots: r.Slots, Epochs: r.Epochs, HeldUpBy: r.WaitsFor, Text: r.String(),
		}
	}
	return object{body, o.version}
}

// DepartureOutcome is the response to a drain or removal, including its effect on the cluster.
type DepartureOutcome struct {
	Outcome
	FailureTolerance struct {
		Before int `json:"before"`
		After  int `json:"after"`
	} `json:"failure_tolerance"`
	Slots    int      `json:"slots"` // number of slot replicas that the member holds
	Warnings []string `json:"warnings"`
}

// drainMember takes a node out of service until it restarts.
func (a *clusterAPI) drainMember(r *http.Request) (change, error) {
	var o struct {
		Reason string `json:"reason"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	name := r.PathValue("name")
	return a.departureChange(r, name, &clusterpb.Command{Change: &clusterpb.Command_DrainMember{
		DrainMember: &clusterpb.DrainMember{Name: name, Reason: o.Reason},
	}}), nil
}

// undrainMember returns a drained node to service.
func (a *clusterAPI) undrainMember(r *http.Request) (change, error) {
	name := r.PathValue("name")
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_DrainMember{
			DrainMember: &clusterpb.DrainMember{Name: name, Undo: true},
		}},
		current: showMember(name),
	}, nil
}

// removeMember starts a removal, in which the leader first moves the member's slots and data to
// other nodes. `?cancel=true` cancels a removal; `?force=true` removes a dead member immediately
// and gives up its data.
func (a *clusterAPI) removeMember(r *http.Request) (change, error) {
	force, err1 := boolParameter(r, "force")
	enough, err2 := boolParameter(r, "bucket_is_enough")
	cancel, err3 := boolParameter(r, "cancel")
	if err := cmp.Or(err1, err2, err3); err != nil {
		return change{}, err
	}
	name := r.PathValue("name")
	switch {
	case cancel && (force || enough):
		return change{}, bad("cancel", "cancel cannot be combined with force or bucket_is_enough")
	case force && enough:
		return change{}, bad("bucket_is_enough", "bucket_is_enough cannot be combined with force, which gives up all of the member's data")
	case force:
		return a.departureChange(r, name, &clusterpb.Command{Change: &clusterpb.Command_RemoveMember{
			RemoveMember: &clusterpb.RemoveMember{Name: name, Force: true},
		}}), nil
	}
	cmd := &clusterpb.Command{Change: &clusterpb.Command_BeginRemoval{
		BeginRemoval: &clusterpb.BeginRemoval{Name: name, BucketIsEnough: enough, Cancel: cancel, Reason: r.URL.Query().Get("reason")},
	}}
	if cancel {
		return change{command: cmd, current: showMember(name)}, nil
	}
	return a.departureChange(r, name, cmd), nil
}

// departureChange returns a change whose response predicts how the member's departure affects the
// cluster.
func (a *clusterAPI) departureChange(r *http.Request, name string, cmd *clusterpb.Command) change {
	forecast := a.forecast(r.Context(), name, proto.CloneOf(cmd))
	return change{
		command: cmd, current: showMember(name),
		answer: func(o Outcome) any {
			d := DepartureOutcome{Outcome: o, Slots: forecast.Slots, Warnings: append([]string{}, forecast.Warnings...)}
			d.FailureTolerance.Before, d.FailureTolerance.After = forecast.ToleranceBefore, forecast.ToleranceAfter
			return d
		},
	}
}

func (a *clusterAPI) forecast(ctx context.Context, name string, cmd *clusterpb.Command) health.Forecast {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	if _, err := a.node.Barrier(ctx); err != nil {
		return health.Forecast{}
	}
	st := a.node.State()
	cmd.TimeMs = max(time.Now().UnixMilli(), 0)
	after, res := st.Apply(st.Revision()+1, cmd)
	if res.Refusal != nil {
		return health.Forecast{}
	}
	return health.ForecastOf(st, after, name, a.node.Health(), a.node.Time().UnixMilli())
}
