package tenantview

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

type usageReport struct {
	Series           int64         `json:"series"`
	NewSeries        int64         `json:"new_series"`
	SamplesPerSecond float64       `json:"samples_per_second"`
	Refused          uint64        `json:"refused"`
	RefusedRequests  uint64        `json:"refused_requests"`
	Limits           []usage.Limit `json:"limits"`
	History          usage.History `json:"history"`
	// Partial is true if a member did not respond.
	Partial bool `json:"partial"`
	// Warnings names the selected tenants that the report leaves out.
	Warnings []string `json:"warnings,omitempty"`
}

func (a API) usageOf(ctx context.Context, t *clusterpb.Tenant) any {
	u := a.Usage(ctx, a.State(), t)
	out := usageReport{
		Series: u.Series, NewSeries: u.NewSeries, SamplesPerSecond: u.SamplesPerSecond, Refused: u.Refused,
		Limits: u.Limits, History: u.History, Partial: len(u.Missing) > 0, Warnings: tenancy.OneTenantWarnings(ctx, a.State()),
	}
	for _, n := range u.RefusedRequests {
		out.RefusedRequests += n
	}
	h := out.History
	for _, points := range [][]*float64{h.SamplesPerSecond, h.Series, h.Refused} {
		for i := range points {
			end := h.EndMS - int64((len(points)-1-i)*h.StepSeconds)*1000
			if end <= t.GetCreatedMs() { // the point may belong to a deleted tenant with the same ID
				points[i] = nil
			}
		}
	}
	return out
}

// metricsOf returns a report that is made for both audiences.
func (a API) metricsOf(ctx context.Context, t *clusterpb.Tenant) any {
	return struct {
		usage.Metrics
		Warnings []string `json:"warnings,omitempty"`
	}{a.Metrics(ctx, a.State(), t), tenancy.OneTenantWarnings(ctx, a.State())}
}

// refusal sums up the last hour's refusals for one reason, and describes the latest. It omits the sender's address,
// which may be that of the cluster's load balancer.
type refusal struct {
	Time    time.Time `json:"time"`
	Reason  string    `json:"reason"`
	Samples int       `json:"samples"`
	Series  string    `json:"series"`
	Detail  string    `json:"detail"`
}

type refusalReport struct {
	Refusals []refusal `json:"refusals"`
	Partial  bool      `json:"partial"`
	Warnings []string  `json:"warnings,omitempty"`
}

// fixedDetails replaces the details that can describe another tenant, to which a part of the request was sent.
var fixedDetails = map[string]string{
	"tenant": "the tenant was suspended, the token was read-only, or the sender may not write to the tenant that it named: see the sender's log",
	"rate":   "a limit on samples or new series per second was reached: send less, or ask an operator to raise the limit",
}

func (a API) refusalsOf(ctx context.Context, t *clusterpb.Tenant) any {
	all := a.Refusals(ctx, t.GetId())
	out := refusalReport{Refusals: []refusal{}, Partial: len(all.Missing) > 0, Warnings: tenancy.OneTenantWarnings(ctx, a.State())}
	for _, r := range all.Refusals {
		if r.Time.UnixMilli() < t.GetCreatedMs() { // it belongs to a deleted tenant with the same ID
			continue
		}
		same := slices.IndexFunc(out.Refusals, func(o refusal) bool { return o.Reason == r.Reason })
		if same >= 0 {
			out.Refusals[same].Samples += r.Samples
			continue
		}
		if r.Split {
			r.Series = ""
			r.Detail = "the example may belong to another tenant of the same sender: see the sender's log"
		}
		out.Refusals = append(out.Refusals, refusal{
			Time: r.Time, Reason: r.Reason, Samples: r.Samples, Series: r.Series, Detail: cmp.Or(fixedDetails[r.Reason], r.Detail),
		})
	}
	return out
}

// ruleGroup is a rules.GroupSummary without its owner, and with fixed texts.
type ruleGroup struct {
	Namespace       string    `json:"namespace"`
	Group           string    `json:"group"`
	Rules           int       `json:"rules"`
	Names           []string  `json:"names,omitempty"`
	IntervalSeconds float64   `json:"interval_seconds"`
	LagSeconds      float64   `json:"lag_seconds"`
	Late            bool      `json:"late"`
	LastEvaluation  time.Time `json:"last_evaluation,omitzero"`
	Firing          int       `json:"firing"`
	Pending         int       `json:"pending"`
	Delay           string    `json:"delay,omitempty"`
	Error           string    `json:"error,omitempty"`
	Warning         string    `json:"warning,omitempty"`
	Undelivered     string    `json:"undelivered,omitempty"`
}

type ruleGroupReport struct {
	Groups   []ruleGroup `json:"groups"`
	Warnings []string    `json:"warnings,omitempty"`
}

func (a API) ruleGroupsOf(ctx context.Context, t *clusterpb.Tenant) any {
	groups := []ruleGroup{}
	for _, g := range a.RuleGroups(ctx, t.GetId()) {
		groups = append(groups, ruleGroup{
			Namespace: g.Namespace, Group: g.Group, Rules: g.Rules, Names: g.Names, IntervalSeconds: g.IntervalSeconds,
			LagSeconds: g.LagSeconds, Late: g.Late, LastEvaluation: g.LastEvaluation, Firing: g.Firing, Pending: g.Pending,
			Delay:       delayForTenant(g.Delay, g.DelayCauses),
			Error:       replaced(g.Error, "a rule has failed: the list of rules shows its error"),
			Warning:     replaced(g.Warning, "a rule's result may be incomplete: an operator can see why"),
			Undelivered: replaced(g.Undelivered, "alerts are not delivered to an Alertmanager: an operator can see why"),
		})
	}
	return ruleGroupReport{Groups: groups, Warnings: tenancy.OneTenantWarnings(ctx, a.State())}
}

// delayForTenant returns fixed texts, because a group's delay can name nodes.
func delayForTenant(delay string, causes cause.Set) string {
	var reasons []string
	if causes.Has(cause.AlertsHeld) {
		reasons = append(reasons, "alerts are held, because their samples are late")
	}
	if causes.Has(cause.RecordingWaits) {
		reasons = append(reasons, "recording rules wait, because samples are late")
	}
	if len(reasons) > 0 {
		return strings.Join(reasons, "; ")
	}
	return replaced(delay, "evaluations are delayed or their state is unknown, so alerts may be missing: an operator can see why")
}

// replaced returns the replacement of a text, unless the text is empty.
func replaced(text, replacement string) string {
	if text == "" {
		return ""
	}
	return replacement
}
