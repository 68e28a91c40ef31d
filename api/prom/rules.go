package prom

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb/budget"
)

func (a *API) ruleGroups(ctx context.Context, q *query, r *http.Request) (*response, error) {
	filter, err := a.ruleFilter(q, r)
	if err != nil {
		return nil, err
	}
	if len(q.scope.filter) > 0 { // Grafana would show an error for a refusal
		return &response{data: rules.Listing{Groups: []*rules.Group{}}, warnings: []string{filteredRulesWarning}}, nil
	}
	found, err := a.listRules(ctx, q, filter)
	if err != nil {
		return nil, err
	}
	return &response{data: found, warnings: listWarnings(ctx, q, found)}, nil
}

func (a *API) alerts(ctx context.Context, q *query, _ *http.Request) (*response, error) {
	found, err := a.listRules(ctx, q, rules.Filter{OnlyAlerting: true})
	if err != nil {
		return nil, err
	}
	return &response{data: map[string]any{"alerts": found.Alerts()}, warnings: listWarnings(ctx, q, found)}, nil
}

// listWarnings returns the reasons why a list of rules or alerts may be incomplete.
func listWarnings(ctx context.Context, q *query, found rules.Listing) []string {
	return append(tenancy.OneTenantWarnings(ctx, q.state), found.Warnings()...)
}

func (a *API) listRules(ctx context.Context, q *query, filter rules.Filter) (rules.Listing, error) {
	if a.Rules == nil {
		return rules.Listing{Groups: []*rules.Group{}}, nil
	}
	filter.Tenant = q.scope.primary()
	found, err := a.Rules.List(ctx, filter, q.account)
	switch {
	case errors.Is(err, rules.ErrUnknownToken):
		err = badParam("group_next_token", err)
	case exceedsMemory(err):
		const advice = "use /api/v1/rules with exclude_alerts, group_limit or rule_group[]"
		err = tooLarge(errors.New(budget.Advise(err, advice).Error()))
	}
	return found, err
}

// ruleFilter parses the parameters of /api/v1/rules.
func (a *API) ruleFilter(q *query, r *http.Request) (f rules.Filter, err error) {
	f = rules.Filter{Files: setParam(r, "file"), Groups: setParam(r, "rule_group"), Names: setParam(r, "rule_name"), NextToken: r.FormValue("group_next_token")}
	if f.Selectors, err = a.selectors(q, r); err != nil {
		return f, err
	}
	if slices.ContainsFunc(f.Selectors, func(ms []*labels.Matcher) bool { return matchesAll(ms, "") }) {
		return f, badParam("match[]", errors.New("each selector needs a matcher that does not match the empty string"))
	}
	switch kind := strings.ToLower(r.FormValue("type")); kind {
	case "":
	case "alert":
		f.OnlyAlerting = true
	case "record":
		f.OnlyRecording = true
	default:
		return f, badParam("type", fmt.Errorf("%s: want alert or record", state.Quote(kind)))
	}
	if f.ExcludeAlerts, err = boolParam(r, "exclude_alerts"); err != nil {
		return f, err
	}
	if text := r.FormValue("group_limit"); text != "" {
		f.GroupLimit, err = strconv.Atoi(text)
		if err != nil || f.GroupLimit <= 0 {
			return f, badParam("group_limit", fmt.Errorf("%s: want a positive integer", state.Quote(text)))
		}
	}
	if f.NextToken != "" && f.GroupLimit == 0 {
		return f, badParam("group_next_token", errors.New("it requires group_limit"))
	}
	return f, nil
}

// setParam returns the values of a repeatable parameter. Grafana sends its name with or without brackets.
func setParam(r *http.Request, name string) map[string]bool {
	set := map[string]bool{}
	for _, v := range r.Form[name] {
		set[v] = true
	}
	delete(set, "") // Prometheus ignores the name without brackets, so clients may leave it empty
	for _, v := range r.Form[name+"[]"] {
		set[v] = true
	}
	return set
}
