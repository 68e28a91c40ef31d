package admin

import (
	"context"
	"net/http"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
)

// status serves the cluster status. It also works without a leader, which is when operators need it
// most.
func (a *clusterAPI) status(w http.ResponseWriter, r *http.Request) {
	local, err := isLocal(r)
	if err != nil {
		a.fail(w, r, err)
		return
	}
	var stale error
	if !local {
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ReadTimeout)
		_, stale = a.node.Barrier(ctx)
		cancel()
	}
	st := a.node.State()
	if st.Cluster() == nil {
		a.fail(w, r, state.ErrNoCluster)
		return
	}
	leader, _ := a.node.Leader()
	if local && leader == "" {
		stale = a.node.WhyNoLeader()
	}
	a.stamp(w, r, st)
	in := clusterstatus.StatusInputs{
		State: st, Healths: clusterstatus.HealthsOf(a.node), Leader: leader, Stale: stale, Now: a.node.Time(),
		Plan: a.plans.forRequest(r), TokenAlarms: a.cfg.TokenUses.Alarms(st), UndoCommand: undoCommand,
	}
	if a.cfg.StoppedTenants != nil {
		in.StoppedTenants = a.cfg.StoppedTenants()
	}
	status := clusterstatus.Judge(in)
	if address := st.Member(a.cfg.Name).GetHttpAddress(); address != "" {
		status.NodeURL = "http://" + address + "/"
	}
	send(w, http.StatusOK, status)
}
