// Package rules validates rule files, reports the state of rules and alerts, and serves the routes on which tenants
// manage their own rules.
//
// Definitions come from this node's control state, so reports need no leader. Health and alerts come from each
// group's owner, in pages of bounded size. The rules of an owner that does not respond have the health "unknown".
package rules

import (
	"context"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// concurrentChecks limits the CPU and memory that the validation of tenants' changes takes.
const concurrentChecks = 2

// Ruler is the part of *ruler.Ruler that the API uses.
type Ruler interface {
	Definitions(st *state.State, tenant string) []ruler.Definition
	Status(ruler.Key) (ruler.GroupStatus, bool)
}

// Cluster is the part of *cluster.Node that the API uses.
type Cluster interface {
	State() *state.State
	Barrier(context.Context) (uint64, error)
	Propose(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)
}

// API reports and changes the rules of the whole cluster.
type API struct {
	// DeliveryFailure returns the reason why this node cannot deliver a tenant's alerts, or "". It may be nil.
	DeliveryFailure func(tenant string) string

	cluster Cluster
	ruler   Ruler
	members *fanout.Group
	states  fanout.Call[statesRequest, []groupState]
	alerts  fanout.Call[alertsRequest, alertsPage]

	reads, changes tenantLocks
	checks         *querylimit.Gate
}

// New returns an API, and registers its reports with the members.
func New(cluster Cluster, r Ruler, members *fanout.Group) *API {
	a := &API{cluster: cluster, ruler: r, members: members, checks: querylimit.NewGate(func() int { return concurrentChecks })}
	a.states = fanout.Handle(members, "rule-groups", a.localStates)
	a.alerts = fanout.Handle(members, "rule-alerts", a.localAlerts)
	return a
}

// definitions returns the groups of a tenant, or of all tenants if it is "".
func (a *API) definitions(st *state.State, tenant string) (all []ruler.Definition) {
	if tenant != "" {
		return a.ruler.Definitions(st, tenant)
	}
	for _, id := range st.RuleTenants() {
		all = append(all, a.ruler.Definitions(st, id)...)
	}
	return all
}
