package admin

import (
	"context"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
)

// Recovery is the response to a recovery request: the plan for a dry run, otherwise the result.
type Recovery struct {
	Plan      *entry.RecoveryPlan  `json:"plan,omitempty"`
	Recovered *entry.RecoverResult `json:"recovered,omitempty"`
	DryRun    bool                 `json:"dry_run,omitempty"`
}

// recover rebuilds the Raft cluster with this node as its only voter, after most voters have been
// lost. A dry run reports which nodes remain and whether this node may perform the recovery.
func (a *lifecycleAPI) recover(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	var o struct {
		AsSoleVoter bool   `json:"as_sole_voter"`
		Confirm     string `json:"confirm"`
	}
	if err := decode(r, &o); err != nil {
		return nil, err
	}
	if !dry && !o.AsSoleVoter {
		return nil, bad("as_sole_voter", "as_sole_voter is required: it is the only recovery mode; ?dry_run=true shows what it would do")
	}
	// Allow extra time, because a recovery waits for unresponsive nodes and for an election.
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout+20*time.Second)
	defer cancel()
	out := Recovery{DryRun: dry}
	var err error
	if dry {
		out.Plan, err = a.node.RecoveryPlan(ctx)
	} else {
		c := callerOf(r)
		out.Recovered, err = a.node.Recover(ctx, entry.RecoverRequest{Confirm: o.Confirm, Actor: c.actor, Source: c.source})
	}
	return out, err
}
