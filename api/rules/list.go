package rules

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	promrules "github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// ErrUnknownToken means that Filter.NextToken refers to no group.
var ErrUnknownToken = errors.New("no rule group has this token, so the rules may have changed: start again without it")

// A Filter holds the parameters of /api/v1/rules. Its zero value selects everything.
type Filter struct {
	// Tenant is "" for all tenants. Then files are named TENANT/NAMESPACE, and rules and alerts have the tenant label.
	Tenant               string
	Files, Groups, Names map[string]bool
	// Selectors match the labels of rules, before templates are expanded. One selector must match.
	Selectors                   [][]*labels.Matcher
	OnlyAlerting, OnlyRecording bool
	ExcludeAlerts               bool
	GroupLimit                  int
	NextToken                   string
}

// A Listing is the data of a response of /api/v1/rules.
type Listing struct {
	Groups    []*Group `json:"groups"`
	NextToken string   `json:"groupNextToken,omitempty"`
}

// A Group is a rule group in the format of Prometheus' API.
type Group struct {
	Name           string    `json:"name"`
	File           string    `json:"file"`
	Rules          []*Rule   `json:"rules"`
	Interval       float64   `json:"interval"`
	Limit          int       `json:"limit"`
	EvaluationTime float64   `json:"evaluationTime"`
	LastEvaluation time.Time `json:"lastEvaluation"`

	definition ruler.Definition
	state      groupState
}

// A Rule is a rule in the format of Prometheus' API. Alerting is nil for a recording rule.
type Rule struct {
	Name   string        `json:"name"`
	Type   string        `json:"type"`
	Labels labels.Labels `json:"labels"`
	Evaluation
	*Alerting

	ref ruleRef
}

// Evaluation describes a rule's last evaluation.
type Evaluation struct {
	Query           string               `json:"query"`
	Health          promrules.RuleHealth `json:"health"`
	LastError       string               `json:"lastError,omitempty"`
	LastErrorCauses cause.Set            `json:"lastErrorCauses,omitempty"`
	EvaluationTime  float64              `json:"evaluationTime"`
	LastEvaluation  time.Time            `json:"lastEvaluation"`
}

// Alerting holds the fields that only alerting rules have.
type Alerting struct {
	State         string            `json:"state"`
	Duration      float64           `json:"duration"`
	KeepFiringFor float64           `json:"keepFiringFor"`
	Annotations   labels.Labels     `json:"annotations"`
	Alerts        []json.RawMessage `json:"alerts"`
}

// List returns the selected rules with their state. It charges the account for the result and its encoding.
func (a *API) List(ctx context.Context, f Filter, account *budget.Account) (Listing, error) {
	st := a.cluster.State()
	c := collection{API: a, account: account, withRules: true, withAlerts: !f.ExcludeAlerts}
	if f.Tenant == "" {
		c.tenantLabel = st.Settings().GetTenantLabel()
	}
	all := a.definitions(st, f.Tenant)
	if f.NextToken != "" {
		first := slices.IndexFunc(all, func(d ruler.Definition) bool { return f.tokenOf(d) == f.NextToken })
		if first < 0 {
			return Listing{}, ErrUnknownToken
		}
		all = all[first:]
	}
	out := Listing{Groups: []*Group{}}
	for _, d := range all {
		selected, err := c.selectRules(ctx, f, d)
		if err != nil {
			return Listing{}, err
		}
		if len(selected) == 0 {
			continue
		}
		if f.GroupLimit > 0 && len(out.Groups) == f.GroupLimit {
			out.NextToken = f.tokenOf(d)
			break
		}
		out.Groups = append(out.Groups, &Group{Name: d.Group, File: f.fileOf(d), Rules: selected, Interval: d.Interval().Seconds(), Limit: d.Spec.Limit, definition: d})
	}
	return out, c.run(ctx, st, out.Groups)
}

func (c collection) selectRules(ctx context.Context, f Filter, d ruler.Definition) (selected []*Rule, _ error) {
	if !admits(f.Files, f.fileOf(d)) || !admits(f.Groups, d.Group) {
		return nil, nil
	}
	for i, spec := range d.Spec.Rules {
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
		name := spec.Alert + spec.Record
		if !admits(f.Names, name) || f.OnlyAlerting && spec.Alert == "" || f.OnlyRecording && spec.Record == "" {
			continue
		}
		own := promrules.FromMaps(d.Spec.Labels, spec.Labels)
		shown := withTenant(own, c.tenantLabel, d.Tenant)
		if !f.matches(shown) {
			continue
		}
		r := &Rule{Name: name, Type: "recording", Labels: shown, Evaluation: Evaluation{Query: spec.Expr}, ref: ruleRef{d.Key, i, ruleID(name, own)}}
		size := entryBytes + len(name) + len(spec.Expr) + textBytes(shown)
		if spec.Alert != "" {
			r.Type = "alerting"
			r.Alerting = c.newAlerting(spec)
			size += textBytes(r.Annotations)
		}
		if err := c.charge(size); err != nil {
			return nil, err
		}
		selected = append(selected, r)
	}
	return selected, nil
}

func (c collection) newAlerting(spec rulefmt.Rule) *Alerting {
	out := &Alerting{
		State: promrules.StateUnknown.String(), Annotations: labels.FromMap(spec.Annotations),
		Duration: time.Duration(spec.For).Seconds(), KeepFiringFor: time.Duration(spec.KeepFiringFor).Seconds(),
	}
	if c.withAlerts { // Prometheus returns null for excluded alerts
		out.Alerts = []json.RawMessage{}
	}
	return out
}

func textBytes(ls labels.Labels) (n int) {
	ls.Range(func(l labels.Label) { n += len(l.Name) + len(l.Value) + len(`"":"",`) })
	return n
}

func admits(set map[string]bool, name string) bool { return len(set) == 0 || set[name] }

func (f Filter) matches(ls labels.Labels) bool {
	return len(f.Selectors) == 0 || slices.ContainsFunc(f.Selectors, func(ms []*labels.Matcher) bool { return labels.Selector(ms).Matches(ls) })
}

func (f Filter) fileOf(d ruler.Definition) string {
	if f.Tenant == "" {
		return d.Tenant + "/" + d.Namespace
	}
	return d.Namespace
}

func (f Filter) tokenOf(d ruler.Definition) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(f.fileOf(d)+"\x00"+d.Group)))
}

// Alerts returns the alerts of all listed rules.
func (l Listing) Alerts() []json.RawMessage {
	all := []json.RawMessage{}
	for _, r := range rulesWithAlerts(l.Groups) {
		all = append(all, r.Alerts...)
	}
	return all
}

// Warnings returns the reasons why the listing may lack alerts. It omits the causes of delays, which can name
// directories and other tenants.
func (l Listing) Warnings() []string {
	found := map[string]bool{}
	for _, g := range l.Groups {
		if g.state.Late {
			found["some rule groups are late, so their alerts may be out of date"] = true
		}
		for _, r := range g.Rules {
			if r.Health == promrules.HealthUnknown && r.LastError != "" {
				found["the state and the alerts of some rules are unknown: "+r.LastError] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}
