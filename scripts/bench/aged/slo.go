package aged

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// countersPerSLO is the number of series that the increase of one SLO reads.
	countersPerSLO = 200
	// services is the number of error ratios, and of series of up, in the Month dataset.
	services = 20
	// manySLOs is the number of SLOs in the ManySLOs dataset.
	manySLOs = 100
	// WarmUps is the number of queries or evaluations after which a node has cached a selector.
	WarmUps = 2
)

// Month returns the 31 days that the parts of SLOParts query.
func Month(now time.Time) Dataset {
	return lastDays(now, "month", 31, func() []*series {
		times := schedule{interval: 30 * second, oldInterval: 30 * second}
		all := requestCounters(0, times)
		for i := range services {
			id := strconv.Itoa(i)
			ratio := labels.FromStrings("__name__", "slo:sli_error:ratio_rate5m", "sloth_id", id, "sloth_window", "5m")
			all = append(all, &series{labels: ratio, shape: gauge(200, 30, 100).dividedBy(99_991), schedule: times})
			// A reset sets up to 0, and the next scrapes restore it.
			up := shape{isCounter: true, change: 2, percent: 90, most: 1, resetEvery: 500, multiple: 1, divisor: 1}
			all = append(all, &series{labels: labels.FromStrings("__name__", "up", "instance", id), shape: up, schedule: times})
		}
		return all
	})
}

// ManySLOs returns the 29 days that ManyRules and ManyGraphs query. The old samples are sparse, to keep the run short.
func ManySLOs(now time.Time) Dataset {
	return lastDays(now, "many", 29, func() (all []*series) {
		for id := range manySLOs {
			times := schedule{offset: int64(id) * scrapeGap % minute, interval: minute, oldInterval: 30 * minute}
			all = append(all, requestCounters(id, times)...)
		}
		return all
	})
}

func lastDays(now time.Time, name string, days int64, list func() []*series) Dataset {
	d := Quarter(now)
	d.Name = name
	d.list = list
	d.start = d.End - days*day
	d.mergedUntil = floor(d.End, day) - day
	return d
}

// requestCounters returns the counters of one SLO. Each is reset about once a week, and a quarter has fractions.
func requestCounters(id int, times schedule) (all []*series) {
	codes := []string{"500", "404", "200", "201", "204"}
	for i := range countersPerSLO {
		code := i % len(codes)
		values := counter(int64(2+40*code), 95)
		values.resetEvery = uint64(7 * day / times.oldInterval)
		if i%4 == 0 {
			values = values.dividedBy(100)
		}
		set := labels.FromStrings("__name__", "http_requests_total", "slo", strconv.Itoa(id), "code", codes[code], "handler", strconv.Itoa(i/len(codes)))
		all = append(all, &series{labels: set, shape: values, schedule: times})
	}
	return all
}

// increase returns the expression that Pyrra records for an SLO.
func increase(matcher string) string {
	return "sum by (code) (increase(http_requests_total{" + matcher + "}[4w]))"
}

func ofSLO(id int) string { return fmt.Sprintf(`slo="%d"`, id) }

// SLOParts returns the parts that query the Month dataset. Cheap bursts, and limits near 1, get more rounds.
func SLOParts() []Part {
	const sloth = `sum_over_time(slo:sli_error:ratio_rate5m{sloth_id="$"}[30d]) / ignoring (sloth_window) count_over_time(slo:sli_error:ratio_rate5m{sloth_id="$"}[30d])`
	var burnRates []string
	for _, window := range []string{"5m", "30m", "1h", "2h", "6h", "1d", "3d"} {
		burnRates = append(burnRates, fmt.Sprintf(`sum(rate(http_requests_total{code=~"5.."}[%s])) / sum(rate(http_requests_total[%[1]s]))`, window))
	}
	return []Part{
		instants("slo-increase", Row{"increase over 4w, repeated", 0.05, "below VictoriaMetrics"}, 7, increase(ofSLO(0))),
		instants("slo-sloth", Row{"10 sums and counts over 30d, repeated", 0.2, "0.1"}, 9, numbered(sloth, 10)...),
		instants("slo-burn", Row{"7 burn rates, repeated", 0.3, "0.15"}, 9, burnRates...),
		instants("slo-uptime", Row{"avg_over_time(up[30d]), repeated", 0.1, "0.05"}, 9, "avg_over_time(up[30d])"),
		firstQueries(),
		instants("slo-fractions", Row{"unsupported: avg_over_time of fractions", 1.05, "1"}, 21, "avg_over_time(slo:sli_error:ratio_rate5m[30d])"),
		instants("slo-changes", Row{"unsupported: changes(up[30d])", 1.05, "1"}, 21, "changes(up[30d])"),
		instants("slo-5m", Row{"small: 40 rates over 5m", 1.05, "1"}, 41, numbered(`rate(http_requests_total{handler="$"}[5m])`, 40)...),
		instants("slo-1d", Row{"small: 20 averages of a series over 1d", 1.05, "1"}, 41, numbered(`avg_over_time(up{instance="$"}[1d])`, services)...),
		refreshedGraph(),
	}
}

// numbered returns n copies of an expression, with their index in place of $.
func numbered(expr string, n int) (all []string) {
	for i := range n {
		all = append(all, strings.ReplaceAll(expr, "$", strconv.Itoa(i)))
	}
	return all
}

// InstantPath returns the request of an instant query at a time in Unix milliseconds.
func InstantPath(expr string, at int64) string {
	return fmt.Sprintf("/api/v1/query?query=%s&time=%d.%03d", url.QueryEscape(expr), at/second, at%second)
}

func rangePath(expr string, end, length, step int64) string {
	return fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=%d", url.QueryEscape(expr), (end-length)/second, end/second, step/second)
}

func instantBurst(row Row, age int64, exprs ...string) Burst {
	return Burst{Row: row, Paths: func(present int64) (paths []string) {
		for _, expr := range exprs {
			paths = append(paths, InstantPath(expr, present-age))
		}
		return paths
	}}
}

// instants returns a part that repeats instant queries. Each burst is a minute later, and the last is at the present.
func instants(name string, row Row, rounds int64, exprs ...string) Part {
	total := WarmUps + rounds
	p := repeated(name, total, func(i int64) Burst { return instantBurst(row, (total-1-i%total)*minute, exprs...) })
	for i := range WarmUps {
		p.Bursts[i].Row = Row{}
	}
	return p
}

// firstQueries returns a part that sends each of several selectors twice. All select the same series.
func firstQueries() Part {
	const selectors = 5
	unseen := func(i int64) string { return increase(fmt.Sprintf(`slo=~"0|unseen%d"`, i)) }
	p := Part{Name: "slo-first"}
	for i := range int64(selectors) {
		p.Bursts = append(p.Bursts, instantBurst(Row{"increase over 4w, first query", 1.05, "0.5"}, minute, unseen(i)))
	}
	for i := range int64(selectors) {
		p.Bursts = append(p.Bursts, instantBurst(Row{Name: "increase over 4w, second query"}, 0, unseen(i)))
	}
	p.Profiles = map[string]func(int64) Burst{p.Name: func(i int64) Burst { return instantBurst(Row{}, 0, unseen(selectors+i)) }}
	return p
}

// refreshedGraph returns a part that loads a graph of the increase, and then moves it by one step at a time.
func refreshedGraph() Part {
	const (
		step  = 10 * minute
		loads = WarmUps + 1 + 3 // the first load may not count toward the warm-up of a selector
	)
	p := repeated("slo-graph", loads, func(i int64) Burst {
		return Burst{Row: Row{Name: "increase over 4w, refresh of a 3h graph"}, Paths: func(present int64) []string {
			return []string{rangePath(increase(ofSLO(0)), floor(present, step)-(loads-1-i%loads)*step, 3*hour, step)}
		}}
	})
	for i := range WarmUps + 1 {
		p.Bursts[i].Row = Row{}
	}
	return p
}

// RuleGroup is a group of recording rules whose evaluations are measured.
type RuleGroup struct {
	Row      Row
	Interval time.Duration
	// Rounds is the number of measured evaluations.
	Rounds int
	Exprs  []string
}

// OneRule returns the rule for the Month dataset.
func OneRule() RuleGroup {
	return RuleGroup{Row{"increase over 4w, as a rule", 0.1, "0.03"}, 10 * time.Second, 5, []string{increase(ofSLO(0))}}
}

// ManyRules returns a rule for each SLO of the ManySLOs dataset.
func ManyRules() RuleGroup {
	g := RuleGroup{Row: Row{Name: "100 rules over 4w", Limit: 1}, Interval: 30 * time.Second, Rounds: 3}
	for id := range manySLOs {
		g.Exprs = append(g.Exprs, increase(ofSLO(id)))
	}
	return g
}

// Record returns the metric name of the results of Exprs[i].
func (RuleGroup) Record(i int) string { return fmt.Sprintf("slo%d:increase4w", i) }

// File returns the text of the rule file.
func (g RuleGroup) File() string {
	var b strings.Builder
	fmt.Fprintf(&b, "groups:\n- name: slo\n  interval: %v\n  rules:\n", g.Interval)
	for i, expr := range g.Exprs {
		fmt.Fprintf(&b, "  - {record: %q, expr: %q}\n", g.Record(i), expr)
	}
	return b.String()
}

// ManyGraphs returns the requests of four graphs of 200 series over a week, for a value of Sender.Present.
func ManyGraphs(present int64) (paths []string) {
	const step = 10 * minute
	for _, expr := range numbered(`rate(http_requests_total{slo="$"}[2h])`, 4) {
		paths = append(paths, rangePath(expr, floor(present, step), 7*day, step))
	}
	return paths
}
