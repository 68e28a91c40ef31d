package rules

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A GroupSummary describes a rule group to an operator.
type GroupSummary struct {
	Tenant    string `json:"tenant"`
	Namespace string `json:"namespace"`
	Group     string `json:"group"`
	// Owner is "" if the tenant is suspended or no node evaluates rules.
	Owner           string  `json:"owner"`
	Rules           int     `json:"rules"`
	IntervalSeconds float64 `json:"interval_seconds"`
	// Names has the sorted, distinct names of the group's alerts and recorded metrics.
	Names []string `json:"names,omitempty"`
	// LagSeconds is how long the oldest unfinished evaluation has been due.
	LagSeconds     float64   `json:"lag_seconds"`
	Late           bool      `json:"late"`
	LastEvaluation time.Time `json:"last_evaluation,omitzero"`
	// Firing and Pending count alerts.
	Firing  int `json:"firing"`
	Pending int `json:"pending"`
	// Delay explains why evaluations wait, or why the group's state is unknown.
	Delay       string    `json:"delay,omitempty"`
	DelayCauses cause.Set `json:"delay_causes,omitempty"`
	// Error and Warning come from the first rule that has one.
	Error   string `json:"error,omitempty"`
	Warning string `json:"warning,omitempty"`
	// Undelivered explains why the firing alerts reach no Alertmanager.
	Undelivered string `json:"undelivered,omitempty"`
}

// Summaries describes the groups of a tenant, or of all tenants if it is "". The result is never nil.
func (a *API) Summaries(ctx context.Context, tenant string) []GroupSummary {
	st := a.cluster.State()
	var groups []*Group
	for _, d := range a.definitions(st, tenant) {
		groups = append(groups, &Group{definition: d})
	}
	_ = collection{API: a}.run(ctx, st, groups) // after a timeout, the remaining groups report a silent owner
	out := make([]GroupSummary, len(groups))
	for i, g := range groups {
		d, s := g.definition, g.state
		out[i] = GroupSummary{
			Tenant: d.Tenant, Namespace: d.Namespace, Group: d.Group, Owner: d.Owner, Rules: len(d.Spec.Rules), IntervalSeconds: d.Interval().Seconds(),
			LagSeconds: s.Lag.Seconds(), Late: s.Late, LastEvaluation: s.LastEvaluation, Firing: s.Firing, Pending: s.Pending,
			Delay: s.Delay, DelayCauses: s.DelayCauses, Error: s.Error, Warning: s.Warning, Undelivered: s.Undelivered, Names: g.ruleNames(),
		}
	}
	return out
}

func (g *Group) ruleNames() (names []string) {
	for _, spec := range g.definition.Spec.Rules {
		names = append(names, spec.Alert+spec.Record)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// LackingAlertmanager returns the name of a tenant's Alertmanager, and the sorted live nodes whose configuration lacks
// it. It returns no nodes for a tenant without alerting rules.
func LackingAlertmanager(st *state.State, healths []*clusterpb.Health, tenant string) (name string, nodes []string) {
	name = st.RuleOptions(st.Tenant(tenant)).Alertmanager
	if !slices.ContainsFunc(st.RuleFiles(tenant), func(f *clusterpb.RuleFile) bool { return f.GetAlertingRules() > 0 }) {
		return name, nil
	}
	for _, h := range healths {
		report := h.GetReport().GetRuler()
		if report != nil && health.HeardWithin(h, health.ContactTimeout(h)) && !slices.Contains(report.GetAlertmanagers(), name) {
			nodes = append(nodes, h.GetReport().GetNode())
		}
	}
	slices.Sort(nodes)
	return name, nodes
}
