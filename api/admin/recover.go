package admin

import (
	"context"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
)

// Recovery is the answer to a recovery: the plan of a dry run, or what was done.
type Recovery struct {
	Plan      *entry.RecoveryPlan  `json:"plan,omitempty"`
	Recovered *entry.RecoverResult `json:"recovered,omitempty"`
	DryRun    bool                 `json:"dry_run,omitempty"`
}

// recover makes this node the only voter of the cluster's next incarnation. It is for a
// cluster that has lost most of its voters. A dry run answers with what is left, and
// whether this node may do it.
func (a *lifecycleAPI) recover(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	var o struct {
		AsSoleVoter bool   `json:"as_sole_voter"`
		Confirm     string `json:"confirm"`
	}
	if err := decode(r, &o); err != nil {
		return nil, err
	}
	if !dry && !o.AsSoleVoter {
		return nil, bad("as_sole_voter", "want as_sole_voter, the one way to recover; ?dry_run=true tells what it would do")
	}
	// It waits for nodes that do not answer, and for an election.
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
