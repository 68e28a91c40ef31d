package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

// ruleHosts is the number of series of each metric that rules read.
const ruleHosts = 50

// The independent rules of each group. $all, $ten and $one select that many series of the group's metric, and
// $other selects all series of another metric. Only the first alert fires.
var (
	recordingExprs = []string{
		`sum by (job) (rate($all[5m]))`,
		`sum(rate($all[5m])) / sum(rate($other[5m]))`,
		`sum by (instance) (rate($all[5m]))`,
		`avg_over_time($ten[5m])`,
		`max by (namespace) ($ten)`,
		`rate($one[5m])`,
	}
	alertExprs = []string{
		`$one >= 0`,
		`$one < 0`,
		`absent($one)`,
		`rate($one[5m]) > 1000`,
		`changes($one[5m]) > 1000`,
		`$ten < 0`,
		`increase($ten[5m]) > 1e6`,
		`min_over_time($ten[5m]) < 0`,
		`predict_linear($ten[5m], 3600) < -1 and $ten > 0`,
		`$all < 0`,
		`count($all) < 10`,
		`rate($all[5m]) > 1000`,
		`$all / $other < 0`,
		`sum(rate($all[5m])) / sum(rate($other[5m])) > 1000`,
	}
	rulesPerGroup = len(recordingExprs) + len(alertExprs)
)

// resultsPerGroup is the number of recorded series, in the order of their rules, plus one series of ALERTS.
const resultsPerGroup = 1 + 1 + ruleHosts + 10 + 1 + 1 + 1

// ruleSet describes tenants that have the same rule file.
type ruleSet struct {
	tenants  int
	groups   int // per tenant, at most load.Names
	interval time.Duration
	// window is the duration of a measurement: a multiple of the interval, and of the time between two samples.
	window time.Duration
}

func (s ruleSet) rules() int { return s.tenants * s.groups * rulesPerGroup }

func (s ruleSet) tenantIDs() (ids []string) {
	for i := range s.tenants {
		ids = append(ids, fmt.Sprintf("%s-%d", tenant, i))
	}
	return ids
}

// file returns the text of the rule file.
func (s ruleSet) file() string {
	var b strings.Builder
	b.WriteString("groups:\n")
	for g := range s.groups {
		metric := load.Name(g)
		selectors := strings.NewReplacer("$all", metric, "$ten", metric+`{pod=~".+-0001."}`, "$one", hostSelector(metric, g), "$other", load.Name((g+1)%s.groups))
		fmt.Fprintf(&b, "- name: g%d\n  interval: %v\n  rules:\n", g, s.interval)
		for i, expr := range recordingExprs {
			fmt.Fprintf(&b, "  - {record: 'bench:g%d:r%d', expr: %q}\n", g, i, selectors.Replace(expr))
		}
		for i, expr := range alertExprs {
			fmt.Fprintf(&b, "  - {alert: G%dA%d, expr: %q, labels: {severity: page}, annotations: {summary: '{{ $labels.instance }} is at {{ $value }}'}}\n",
				g, i, selectors.Replace(expr))
		}
	}
	return b.String()
}

// newLoad returns a load of the series that the rules read, with one request per tenant.
func (s ruleSet) newLoad(targets []load.Target, labels int) (*load.Load, error) {
	l, err := load.New(load.Config{Tenants: s.tenantIDs()}, targets)
	if err != nil {
		return nil, err
	}
	series := slices.DeleteFunc(slices.Collect(load.From(0, ruleHosts*load.Names)), func(i int) bool { return i%load.Names >= s.groups })
	for _, id := range s.tenantIDs() {
		t, err := load.NewTemplate(id, slices.Values(series), labels)
		if err != nil {
			return nil, err
		}
		l.Templates = append(l.Templates, t)
	}
	return l, nil
}

// checkHealth checks that a server has recently evaluated each rule of its tenant without an error.
func (s ruleSet) checkHealth(ctx context.Context, on server) error {
	since := time.Now().Add(-s.interval * 3 / 2)
	var body bytes.Buffer
	if _, err := on.get(ctx, "/api/v1/rules", &body); err != nil {
		return err
	}
	type rule struct {
		Name, Health, LastError string
		LastEvaluation          time.Time
	}
	var response struct {
		Data struct{ Groups []struct{ Rules []rule } }
	}
	if err := json.Unmarshal(body.Bytes(), &response); err != nil {
		return err
	}
	count := 0
	for _, g := range response.Data.Groups {
		for _, r := range g.Rules {
			if r.Health != "ok" || r.LastEvaluation.Before(since) {
				return fmt.Errorf("a rule is failing or late: %+v", r)
			}
			count++
		}
	}
	if want := s.groups * rulesPerGroup; count != want {
		return fmt.Errorf("%d of %d rules are loaded", count, want)
	}
	return nil
}

// checkResults checks that each result series of a server's tenant has a sample for every evaluation of a window.
func (s ruleSet) checkResults(ctx context.Context, on server, end time.Time) error {
	query := fmt.Sprintf(`{__name__=~"bench:.+|ALERTS"}[%v]`, s.window)
	all, err := on.results(ctx, "/api/v1/query?"+url.Values{"query": {query}, "time": {fmt.Sprint(end.Unix())}}.Encode())
	if err != nil {
		return err
	}
	if want := s.groups * resultsPerGroup; len(all) != want {
		return fmt.Errorf("the rules have written %d series, want %d", len(all), want)
	}
	for _, r := range all {
		if want := int(s.window / s.interval); len(r.Values) < want {
			return fmt.Errorf("%v has %d of %d samples", r.Metric, len(r.Values), want)
		}
	}
	return nil
}
