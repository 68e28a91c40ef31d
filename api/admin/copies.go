package admin

import (
	"context"
	"net/http"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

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
	return health.CoverageOf(a.node.State(), clusterstatus.HealthsOf(a.node), a.node.Time().UnixMilli())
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
	if s := clusterstatus.LostBlocks(st, clusterstatus.HealthsOf(a.node)); s != nil {
		accept.BlocksMs = s.GetLostMs()
		named = append(named, Loss{Tenants: s.GetLostTenants(), Text: clusterstatus.LostBlocksText(s)})
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_AcceptLoss{AcceptLoss: accept}},
		answer:  func(o Outcome) any { return AcceptedLosses{o, named} },
	}, nil
}
