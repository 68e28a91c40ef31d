package clusterstatus

import (
	"errors"
	"slices"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Disruption describes how failed nodes affect one tenant, as the responding node sees it. The zero value
// is a tolerated failure. Tenants read it too, so it must not describe nodes or other tenants.
type Disruption struct {
	// WritesFail and QueriesFail are true if at least some requests fail.
	WritesFail  bool `json:"writes_fail"`
	QueriesFail bool `json:"queries_fail"`
	// Alerts is "stopped" or "unreliable". It is "" if the tenant's alerts are sent, or it has no alerting rules.
	Alerts string `json:"alerts,omitempty"`
}

// DisruptionOf returns nil while there is a leader and all nodes work. It sends no request.
func DisruptionOf(n Node, st *state.State, t *clusterpb.Tenant, healths []*clusterpb.Health) *Disruption {
	healths = MarkLateAsFailed(healths)
	_, led := n.Leader()
	if led && !slices.ContainsFunc(healths, hasFailed) {
		return nil
	}
	raft := votersOf(healths)
	leaderless := !led || raft.Heard < raft.Needed
	tolerance := health.TenantTolerance(st, t, healths, n.Time().UnixMilli())
	d := &Disruption{WritesFail: tolerance.Writes < 0, QueriesFail: leaderless || tolerance.Queries < 0}
	if (!d.WritesFail && !d.QueriesFail) || !hasAlerts(st, t.GetId()) {
		return d
	}
	var alone *cluster.NoLeaderError
	ledElsewhere := !led && errors.As(n.WhyNoLeader(), &alone) && alone.LedPeer != ""
	d.Alerts = "unreliable"
	if leaderless && !ledElsewhere {
		d.Alerts = "stopped"
	}
	return d
}

// hasFailed reports whether a member fails some writes or queries.
func hasFailed(h *clusterpb.Health) bool {
	r := h.GetReport()
	return !alive(h) || h.GetImpaired() != nil || r.GetRefusesSamples() || r.GetReplaying() || len(r.GetClosedTenants()) > 0
}
