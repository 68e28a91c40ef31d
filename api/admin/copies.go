package admin

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const acceptLossCommand = "muster cluster accept-loss"

// Loss describes samples that could not be read even if every member responded.
type Loss struct {
	Tenants []string `json:"tenants"`
	// From and Until bound the timestamps of the lost samples. Each is omitted if the loss is
	// unbounded on that side.
	From  string `json:"from,omitempty"`
	Until string `json:"until,omitempty"`
	Text  string `json:"text"` // human-readable one-line summary
}

// AcceptedLosses is the response to `muster cluster accept-loss`, with which an operator
// acknowledges that samples are permanently lost.
type AcceptedLosses struct {
	Outcome
	Losses []Loss `json:"losses"`
}

func namedLosses(c *health.Coverage) []Loss {
	losses := []Loss{}
	for _, f := range c.Of(health.Lost) {
		l := Loss{Tenants: f.Tenants, Text: f.String()}
		if f.Period.Begin > 0 {
			l.From = timeText(f.Period.Begin)
		}
		if f.Period.End < coverage.FarTime {
			l.Until = timeText(f.Period.End)
		}
		losses = append(losses, l)
	}
	return losses
}

func (a *api) coverage() *health.Coverage {
	return health.CoverageOf(a.node.State(), healthsOf(a.node), a.node.Time().UnixMilli())
}

// acceptLoss records the operator's acknowledgement that the samples currently reported as lost are
// gone, so that queries succeed again with a warning.
func (a *clusterAPI) acceptLoss(r *http.Request) (change, error) {
	limit, err := a.timeoutOf(r)
	if err != nil {
		return change{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), min(limit, a.cfg.ReadTimeout))
	defer cancel()
	if _, err := a.node.Barrier(ctx); err != nil {
		return change{}, err
	}
	c := a.coverage()
	accept := &clusterpb.AcceptLoss{Losses: c.Losses()}
	named := namedLosses(c)
	st := a.node.State()
	// Before cluster version 8, lost blocks must not keep the other losses from being accepted.
	if s := lostBlocks(st, healthsOf(a.node)); s != nil && (st.Supports(state.MissingBlocks) || len(named) == 0) {
		accept.BlocksMs = s.GetLostMs()
		named = append(named, Loss{Tenants: s.GetLostTenants(), Text: lostBlocksText(s)})
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_AcceptLoss{AcceptLoss: accept}},
		answer:  func(o Outcome) any { return AcceptedLosses{o, named} },
	}, nil
}

// addCopies adds alarms for tenants whose samples are under-replicated, unreadable or lost.
func (o *Status) addCopies(st *state.State, c *health.Coverage) {
	members := []Step{{When: "shows which nodes are down", Command: "muster cluster members"}}
	for _, f := range c.Findings {
		switch {
		case !f.IsProblem():
			o.warn(alarmFewCopies, nil, "%s", f)
		case f.Kind == health.Lost && !st.Supports(state.AcceptedLosses):
			o.problem(alarmLostSamples, []Step{{When: "after the upgrade, if the samples cannot be restored from a backup", Command: acceptLossCommand}},
				"%s; upgrade all nodes, which this problem does not prevent: `%s` needs cluster version %d", f, acceptLossCommand, state.AcceptedLosses)
		case f.Kind == health.Lost:
			o.problem(alarmLostSamples, []Step{{When: "if the samples cannot be restored from a backup", Command: acceptLossCommand}}, "%s; after `%s` queries succeed with a warning", f, acceptLossCommand)
		case f.Kind == health.Repairing:
			o.problem(alarmRepairing, members, "%s", f)
		default:
			o.problem(alarmUnavailable, members, "%s", f)
		}
	}
}

func (s clusterView) checkCopies() check {
	next := "start the nodes that are not responding, and wait for the repairs that `muster cluster status` shows"
	if len(s.textsOf(alarmLostSamples)) > 0 {
		next = "if the samples cannot be restored from a backup: " + acceptLossCommand
	}
	fine := cmp.Or(strings.Join(s.textsOf(alarmFewCopies), "; "), "all tenants can be read, and no store is missing samples")
	return result("copies", fine, nil, next)
}
