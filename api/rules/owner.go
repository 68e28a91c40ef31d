package rules

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	promrules "github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/tsdb/exported"
)

const (
	// pageBytes is the size after which an owner ends its response. The last group or alert may exceed it.
	pageBytes = 1 << 20
	// entryBytes is roughly the size of a group's or a rule's JSON without its texts.
	entryBytes   = 256
	maxTextBytes = 1024
)

// statesRequest asks an owner for the state of groups. The response covers the first groups, at least one.
type statesRequest struct {
	Groups    []ruler.Key `json:"groups"`
	WithRules bool        `json:"with_rules"`
}

// groupState is ruler.GroupStatus on the wire.
type groupState struct {
	Running        bool          `json:"running"`
	LastEvaluation time.Time     `json:"last_evaluation,omitzero"`
	EvaluationTime time.Duration `json:"evaluation_time"`
	Lag            time.Duration `json:"lag"`
	Late           bool          `json:"late,omitempty"`
	Delay          string        `json:"delay,omitempty"`
	DelayCauses    cause.Set     `json:"delay_causes,omitempty"`
	Error          string        `json:"error,omitempty"`
	Warning        string        `json:"warning,omitempty"`
	Undelivered    string        `json:"undelivered,omitempty"`
	Firing         int           `json:"firing,omitempty"`
	Pending        int           `json:"pending,omitempty"`
	Rules          []ruleState   `json:"rules,omitempty"`
}

type ruleState struct {
	ID    uint64 `json:"id"`
	State string `json:"state,omitempty"`
	Evaluation
}

func (s *groupState) bytes() int {
	n := entryBytes + len(s.Delay) + len(s.Error) + len(s.Warning) + len(s.Undelivered)
	for _, r := range s.Rules {
		n += entryBytes + len(r.Query) + len(r.LastError)
	}
	return n
}

// ruleID lets two nodes notice that they have different rules at one position of a group.
func ruleID(name string, ls labels.Labels) uint64 { return xxhash.Sum64String(name + ls.String()) }

func (a *API) localStates(_ context.Context, req statesRequest) (page []groupState, _ error) {
	size := 0
	for _, key := range req.Groups {
		s := a.localState(key, req.WithRules)
		page = append(page, s)
		size += s.bytes()
		if size >= pageBytes {
			break
		}
	}
	return page, nil
}

func (a *API) localState(key ruler.Key, withRules bool) groupState {
	s, running := a.ruler.Status(key)
	out := groupState{
		Running: running, LastEvaluation: s.LastEvaluation.UTC(), EvaluationTime: s.EvaluationTime, Lag: s.Lag, Late: s.Late,
		Delay: clip(s.Delay), DelayCauses: delayCauses(s), Error: clip(s.Error), Warning: clip(s.Warning),
	}
	for _, r := range s.Rules {
		if withRules {
			out.Rules = append(out.Rules, stateOfRule(r))
		} else if alerting, ok := r.(*promrules.AlertingRule); ok {
			alerting.ForEachActiveAlert(out.count)
		}
	}
	if out.Firing > 0 && a.DeliveryFailure != nil {
		if failure := a.DeliveryFailure(key.Tenant); failure != "" {
			out.Undelivered = clip("alerts are not delivered: " + failure)
		}
	}
	return out
}

func (s *groupState) count(alert *promrules.Alert) {
	switch alert.State {
	case promrules.StateFiring:
		s.Firing++
	case promrules.StatePending:
		s.Pending++
	default:
	}
}

// delayCauses returns the causes of a group's delay, or nil if it has none.
func delayCauses(s ruler.GroupStatus) (causes cause.Set) {
	if s.AlertsHeld {
		causes = append(causes, cause.AlertsHeld)
	}
	if s.RecordingWaits {
		causes = append(causes, cause.RecordingWaits)
	}
	if len(causes) == 0 && s.Delay != "" {
		return cause.Set{cause.Other}
	}
	return causes
}

func stateOfRule(r promrules.Rule) ruleState {
	s := ruleState{ID: ruleID(r.Name(), r.Labels()), Evaluation: Evaluation{
		Query: r.Query().String(), Health: r.Health(),
		EvaluationTime: r.GetEvaluationDuration().Seconds(), LastEvaluation: r.GetEvaluationTimestamp().UTC(),
	}}
	if err := r.LastError(); err != nil {
		s.LastError = clip(err.Error())
		s.LastErrorCauses = cause.Of(err)
	}
	if alerting, ok := r.(*promrules.AlertingRule); ok {
		s.State = alerting.State().String()
	}
	return s
}

func clip(text string) string {
	if len(text) <= maxTextBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "…"
}

// alertsRequest asks an owner for the alerts of rules. Each rule's alerts are ordered by the hash of their labels, so
// that an evaluation between two pages neither repeats nor hides an alert that stays active.
type alertsRequest struct {
	Rules []ruleRef `json:"rules"`
	// From is the lowest hash to return for the first rule.
	From uint64 `json:"from"`
	// TenantLabel, if set, is added to the alerts.
	TenantLabel string `json:"tenant_label"`
}

type ruleRef struct {
	Group ruler.Key `json:"group"`
	Index int       `json:"index"`
	ID    uint64    `json:"id"`
}

type alertsPage struct {
	// Alerts has a list for each of the first rules. A list is nil if the node no longer evaluates the rule.
	Alerts [][]json.RawMessage `json:"alerts"`
	// Next is the hash at which the last list continues, or nil if that list is complete.
	Next *uint64 `json:"next"`
}

func (a *API) localAlerts(ctx context.Context, req alertsRequest) (page alertsPage, _ error) {
	var status ruler.GroupStatus
	size := 0
	for i, ref := range req.Rules {
		if i == 0 || ref.Group != req.Rules[i-1].Group {
			status, _ = a.ruler.Status(ref.Group)
		}
		from := req.From
		req.From = 0
		rule := ref.find(status.Rules)
		if rule == nil {
			page.Alerts = append(page.Alerts, nil)
			continue
		}
		page.Alerts = append(page.Alerts, []json.RawMessage{})
		for _, alert := range activeAlerts(rule, from) {
			if size >= pageBytes {
				page.Next = new(alert.hash)
				return page, nil
			}
			raw, err := alert.encode(req.TenantLabel, ref.Group.Tenant)
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return page, err
			}
			page.Alerts[i] = append(page.Alerts[i], raw)
			size += len(raw)
		}
	}
	return page, nil
}

// find returns the referenced alerting rule among a group's rules, or nil.
func (ref ruleRef) find(all []promrules.Rule) *promrules.AlertingRule {
	if ref.Index < 0 || ref.Index >= len(all) {
		return nil
	}
	rule, ok := all[ref.Index].(*promrules.AlertingRule)
	if !ok || ruleID(rule.Name(), rule.Labels()) != ref.ID {
		return nil
	}
	return rule
}

type hashedAlert struct {
	*promrules.Alert
	hash uint64
}

// activeAlerts returns copies of a rule's alerts from the given hash on, in the order of their hashes.
func activeAlerts(rule *promrules.AlertingRule, from uint64) (all []hashedAlert) {
	rule.ForEachActiveAlert(func(alert *promrules.Alert) {
		if hash := alert.Labels.Hash(); hash >= from && alert.ResolvedAt.IsZero() {
			all = append(all, hashedAlert{new(*alert), hash})
		}
	})
	slices.SortFunc(all, func(a, b hashedAlert) int { return cmp.Compare(a.hash, b.hash) })
	return all
}

// encode returns the alert in the format of Prometheus' API.
func (a hashedAlert) encode(tenantLabel, tenant string) (json.RawMessage, error) {
	return json.Marshal(struct {
		Labels          labels.Labels `json:"labels"`
		Annotations     labels.Labels `json:"annotations"`
		State           string        `json:"state"`
		ActiveAt        time.Time     `json:"activeAt"`
		KeepFiringSince time.Time     `json:"keepFiringSince,omitzero"`
		Value           string        `json:"value"`
	}{
		withTenant(a.Labels, tenantLabel, tenant), a.Annotations, a.State.String(),
		a.ActiveAt.UTC(), a.KeepFiringSince.UTC(), strconv.FormatFloat(a.Value, 'e', -1, 64),
	})
}

// withTenant adds the tenant label like a query across all tenants does, unless its name is "".
func withTenant(ls labels.Labels, name, tenant string) labels.Labels {
	if name == "" {
		return ls
	}
	b := labels.NewBuilder(ls)
	exported.Names{name}.Rename(b)
	return b.Set(name, tenant).Labels()
}
