package rules

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	groups      = 30
	interval    = 5 * time.Second
	queryOffset = 30 * time.Second // the default

	checkpointMetric = "muster_rule_group_evaluated"
	partialMetric    = "muster_rule_group_partly_evaluated"
	allClearMetric   = "all_clear"

	earlyAlert   = "Early"   // fires before the first fault
	lateAlert    = "Late"    // starts to fire between the faults
	pendingAlert = "Pending" // never fires
	keptAlert    = "Kept"    // is true once per keptPeriod, and fires in between because of keep_firing_for
	keptPeriod   = 20 * time.Second
)

// holds has the `for` of each alert that is active from the first evaluation on.
var holds = map[string]time.Duration{earlyAlert: 10 * time.Second, lateAlert: 3 * time.Minute, pendingAlert: 24 * time.Hour}

func groupName(g int) string { return fmt.Sprint("g", g) }

// ruleFile returns groups of chained rules. Each group sums one metric of every hundredth pod, so that the sum changes
// between any two evaluations.
func ruleFile() string {
	var b strings.Builder
	b.WriteString("groups:\n")
	for g := range groups {
		name := groupName(g)
		fmt.Fprintf(&b, "- name: %s\n  interval: %v\n  labels: {group: %s}\n  rules:\n", name, interval, name)
		fmt.Fprintf(&b, "  - {record: total, expr: 'sum(%s{pod=~\".+00\"})'}\n", load.Name(g))
		fmt.Fprintf(&b, "  - {record: doubled, expr: '2 * total{group=%q}'}\n", name)
		for _, alert := range slices.Sorted(maps.Keys(holds)) {
			fmt.Fprintf(&b, "  - {alert: %s, for: %v, expr: 'total{group=%q} unless on () %s'}\n", alert, holds[alert], name, allClearMetric)
		}
		fmt.Fprintf(&b, "  - {alert: %s, keep_firing_for: %v, expr: 'vector(time()) %% %v < %v'}\n", keptAlert, 2*keptPeriod, keptPeriod.Seconds(), interval.Seconds())
	}
	return b.String()
}

func inputValue(series, round int) float64 { return float64(series + round) }

// totalAt computes a group's sum from the acknowledged writes.
func (r *run) totalAt(ledger load.Ledger, g int, at int64) (sum float64) {
	for series := g; series < r.Series; series += 100 * load.Names {
		template, _, _ := r.load.Find(tenant, series) // the load has this series
		for _, sent := range slices.Backward(ledger[template]) {
			if sent.At <= at {
				sum += inputValue(series, sent.Round)
				break
			}
		}
	}
	return sum
}

// point identifies a sample that a group writes.
type point struct {
	metric, alert, state string
	at                   int64 // of the evaluation, in Unix milliseconds
}

// expected returns the samples of a group that was evaluated without faults from first to end.
func (r *run) expected(g int, first, end int64) map[point]float64 {
	want := map[point]float64{}
	activeAt := map[string]int64{earlyAlert: first, lateAlert: first, pendingAlert: first}
	ledger := r.load.Ledger()
	for at := first; at <= end; at += interval.Milliseconds() {
		sampleTime := at - queryOffset.Milliseconds()
		total := r.totalAt(ledger, g, sampleTime)
		want[point{metric: checkpointMetric, at: at}] = float64(sampleTime) / 1000
		want[point{metric: "total", at: at}] = total
		want[point{metric: "doubled", at: at}] = 2 * total
		if activeAt[keptAlert] == 0 && sampleTime%keptPeriod.Milliseconds() < interval.Milliseconds() {
			activeAt[keptAlert] = at
		}
		for alert, since := range activeAt {
			state := "pending"
			if at-since >= holds[alert].Milliseconds() {
				state = firing
			}
			want[point{"ALERTS", alert, state, at}] = 1
			want[point{"ALERTS_FOR_STATE", alert, "", at}] = float64(time.UnixMilli(since).Unix())
		}
	}
	return want
}

// stored returns the samples of a group's evaluations up to end. It omits the partial checkpoints, which only show
// that rules have waited for the sender.
func stored(ctx context.Context, n *fleet.Node, g int, end time.Time) (map[point]float64, error) {
	query := fmt.Sprintf("{group=%q, __name__!=%q}[6h]", groupName(g), partialMetric)
	response, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, n.QueryURL(query, end), map[string]string{"THANOS-TENANT": tenant}, nil)
	if err != nil {
		return nil, err
	}
	if response.Status != http.StatusOK {
		return nil, fmt.Errorf("query %s for %s: %d %s", n.Name, query, response.Status, response.Body)
	}
	all, err := fleet.Results(response.Body)
	got := map[point]float64{}
	for _, series := range all {
		for at, value := range series.Values {
			p := point{series.Metric["__name__"], series.Metric["alertname"], series.Metric["alertstate"], at}
			if p.metric != checkpointMetric {
				p.at += queryOffset.Milliseconds()
			}
			if p.at <= end.UnixMilli() {
				got[p] = value
			}
		}
	}
	return got, err
}

// checkResults compares each node's samples of all groups with those of an undisturbed run, and returns their number.
func (r *run) checkResults(ctx context.Context, end time.Time) (count int, _ error) {
	for _, n := range r.Fleet.Nodes {
		count = 0
		for g := range groups {
			got, err := stored(ctx, n, g, end)
			if err != nil {
				return 0, err
			}
			first := r.notifiedAt.UnixMilli()
			for p := range got {
				first = min(first, p.at)
			}
			want := r.expected(g, first, end.UnixMilli())
			count += len(want)
			if all := differences(got, want); len(all) > 0 {
				r.Found("%s returns %d wrong results of group %s, first: %s", n.Name, len(all), groupName(g), strings.Join(all[:min(len(all), 3)], "; "))
			}
		}
	}
	return count, nil
}

// differences describes the missing, wrong and unexpected samples, oldest first.
func differences(got, want map[point]float64) (all []string) {
	add := func(p point, problem string) {
		all = append(all, fmt.Sprintf("%s %s{%s %s} %s", time.UnixMilli(p.at).UTC().Format(time.RFC3339), p.metric, p.alert, p.state, problem))
	}
	for p, wanted := range want {
		if value, found := got[p]; !found {
			add(p, "is missing")
		} else if value != wanted {
			add(p, fmt.Sprintf("is %v, want %v", value, wanted))
		}
	}
	for p := range got {
		if _, wanted := want[p]; !wanted {
			add(p, "is unexpected")
		}
	}
	slices.Sort(all)
	return all
}
