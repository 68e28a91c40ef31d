package paging

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	groups      = 12 // with alerts; one more group only records
	interval    = 10 * time.Second
	queryOffset = 30 * time.Second // the default
	holdTime    = 10 * time.Second // the alerts' `for`
	window      = 20 * time.Second // of the range selectors
	slack       = 30 * time.Second
	// pageBound is the promised time from a readable sample to its notification.
	pageBound = interval + queryOffset + holdTime + slack

	absentAlert = "Absent"
	// rateMetric is read by no alert, so its rule waits for late samples.
	rateMetric = "work:rate"
)

var rateExpr = fmt.Sprintf("sum(rate(work_total[%v]))", window)

// alertNames lists the alerts that read the target's gauges: directly, over a range, and through a recording rule.
var alertNames = []string{"Instant", "Range", "Recorded"}

const alertRules = `  - {record: 'broken:%[1]s', expr: 'max_over_time(broken[%[2]v])'}
  - {alert: Instant, expr: 'broken == 1', for: %[3]v, labels: {group: %[1]s}}
  - {alert: Range, expr: 'max_over_time(broken[%[2]v]) == 1', for: %[3]v, labels: {group: %[1]s}}
  - {alert: Recorded, expr: 'broken:%[1]s == 1', for: %[3]v, labels: {group: %[1]s}}
  - {alert: Absent, expr: 'absent_over_time(up[%[2]v])', for: %[3]v, labels: {group: %[1]s}}
`

func groupName(g int) string { return fmt.Sprint("g", g) }

func ruleFile() string {
	var b strings.Builder
	b.WriteString("groups:\n")
	for g := range groups + 1 {
		fmt.Fprintf(&b, "- name: %s\n  interval: %v\n  rules:\n", groupName(g), interval)
		fmt.Fprintf(&b, "  - {record: %q, expr: %q, labels: {group: %s}}\n", rateMetric, rateExpr, groupName(g))
		if g < groups {
			fmt.Fprintf(&b, alertRules, groupName(g), window, holdTime)
		}
	}
	return b.String()
}

// liveNode returns a running node, if there is one.
func (r *run) liveNode() *fleet.Node {
	return r.Fleet.Nodes[max(0, slices.IndexFunc(r.Fleet.Nodes, (*fleet.Node).Running))]
}

// values returns the samples of a query that has one series as its result.
func (r *run) values(ctx context.Context, route string, form url.Values) (map[int64]float64, error) {
	address := "http://" + r.liveNode().Write + "/api/v1/" + route + "?" + form.Encode()
	response, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, address, map[string]string{"THANOS-TENANT": tenant}, nil)
	if err != nil {
		return nil, err
	}
	all, err := fleet.Results(response.Body)
	if err != nil || len(all) != 1 {
		return nil, fmt.Errorf("query %s: want one series, got %d %.300s", form.Get("query"), response.Status, response.Body)
	}
	return all[0].Values, nil
}

// checkRecorded compares each group's results since the start of the incident with a new evaluation.
func (t *trial) checkRecorded(ctx context.Context, end time.Time) {
	var wrong []string
	deadline := time.Now().Add(pageBound)
	for g := range groups + 1 {
		err := t.compareRecorded(ctx, g, end)
		for err != nil && time.Now().Before(deadline) && fleet.Rest(ctx, 2*time.Second) == nil {
			err = t.compareRecorded(ctx, g, end)
		}
		if err != nil {
			wrong = append(wrong, fmt.Sprintf("%s: %v", groupName(g), err))
		}
	}
	t.require(ctx, wrong, "the recorded series equal a later evaluation up to %s", t.since(end))
}

func (t *trial) compareRecorded(ctx context.Context, g int, end time.Time) error {
	got, err := t.values(ctx, "query", url.Values{"query": {fmt.Sprintf("%s{group=%q}[6h]", rateMetric, groupName(g))}})
	if err != nil {
		return err
	}
	// Start at the last result that was due before the incident, or else at the group's first result.
	times := slices.Sorted(maps.Keys(got))
	next, _ := slices.BinarySearch(times, t.began.Add(-queryOffset).UnixMilli())
	start := time.UnixMilli(times[max(0, next-1)])
	if start.After(t.began) {
		return fmt.Errorf("no result before %s", t.since(start))
	}
	want, err := t.values(ctx, "query_range", url.Values{
		"query": {rateExpr}, "start": {start.Format(time.RFC3339Nano)}, "end": {end.Format(time.RFC3339Nano)}, "step": {interval.String()},
	})
	if err != nil {
		return err
	}
	var wrong []string
	for at := start; !at.After(end); at = at.Add(interval) {
		value, found := got[at.UnixMilli()]
		wanted := want[at.UnixMilli()]
		if !found {
			wrong = append(wrong, t.since(at)+" is missing")
		} else if math.IsNaN(value) || math.Abs(value-wanted) > 1e-9*wanted {
			wrong = append(wrong, fmt.Sprintf("%s is %.3f, want %.3f", t.since(at), value, wanted))
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d wrong results; first: %s; last: %s", len(wrong), wrong[0], wrong[len(wrong)-1])
	}
	return nil
}
