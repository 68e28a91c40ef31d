package aged

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Burst is a set of requests whose cost is measured together.
type Burst struct {
	// Row is zero for a burst that only fills the caches.
	Row Row
	// AfterWrite makes the burst wait for the sender's next write.
	AfterWrite bool
	// Paths returns the requests for a value of Sender.Present.
	Paths func(present int64) []string
}

// Part is a sequence of bursts that can be selected by name.
type Part struct {
	Name   string
	Bursts []Burst
	// Profiles maps the name of each CPU profile to its endless sequence of bursts.
	Profiles map[string]func(i int64) Burst
}

// firstSteps is the number of different steps in the first loads of hourView and localView.
const firstSteps = 5

var (
	hourView  = view{name: "1h", length: hour, step: 15 * second, firstLimit: 3.8, refreshLimit: 3.8}
	localView = view{name: "15d", length: 15 * day, step: 20 * minute, firstLimit: 1.6, refreshLimit: 0.33}
)

// Parts returns the parts that query the Quarter dataset. Each range has the step that Grafana would choose.
func Parts() []Part {
	return []Part{
		hourView.part(firstSteps, 5),
		view{name: "24h", length: day, step: minute}.part(5, 3),
		view{name: "7d", length: 7 * day, step: 10 * minute, firstLimit: 1.6, refreshLimit: 0.33}.part(5, 2),
		localView.part(firstSteps, 1),
		view{name: "90d", length: 90 * day, step: 2 * hour, firstLimit: 1.6, refreshLimit: 0.33}.part(3, 1),
		repeated("labels", 31, labelValues),
		repeated("instant", sloBursts, slo),
	}
}

// graphs returns the expressions of the CPU, memory, network and disk graphs of one host.
func graphs(step int64) []string {
	selector := func(name string, matchers ...string) string {
		matchers = append(matchers, `job="node"`, fmt.Sprintf("instance=%q", instance(0)))
		return "node_" + name + "{" + strings.Join(matchers, ",") + "}"
	}
	rate := func(name string, matchers ...string) string {
		return fmt.Sprintf("rate(%s[%ds])", selector(name, matchers...), max(step+scrapeInterval, 4*scrapeInterval)/second)
	}
	memory := func(kind string) string { return selector("memory_" + kind + "_bytes") }
	disk := func(kind string) string { return selector("filesystem_"+kind+"_bytes", `device!~"tmpfs"`) }

	var all []string
	otherModes := []string{`mode!="irq"`, `mode!="softirq"`}
	for _, mode := range []string{"user", "system", "iowait", "idle"} {
		all = append(all, "avg("+rate("cpu_seconds_total", fmt.Sprintf("mode=%q", mode))+")")
		otherModes = append(otherModes, fmt.Sprintf("mode!=%q", mode))
	}
	for _, modes := range [][]string{{`mode=~".*irq"`}, otherModes} {
		all = append(all, "avg(sum without (mode) ("+rate("cpu_seconds_total", modes...)+"))")
	}
	reclaimable := memory("Buffers") + " + " + memory("Cached") + " + " + memory("SReclaimable")
	return slices.Concat(all, []string{
		memory("MemTotal"),
		memory("MemFree"),
		reclaimable,
		fmt.Sprintf("%s - (%s + %s)", memory("MemTotal"), memory("MemFree"), reclaimable),
		memory("SwapTotal") + " - " + memory("SwapFree"),
		"8 * " + rate("network_receive_bytes_total"),
		"8 * " + rate("network_transmit_bytes_total"),
		fmt.Sprintf("100 * (%s - %s) / %[1]s", disk("size"), disk("avail")),
	})
}

// view is the dashboard with one time range.
type view struct {
	name                     string
	length, step             int64
	firstLimit, refreshLimit float64
}

// refreshes is the number of refreshes that follow a first load.
const refreshes = 3

// part returns a number of first loads, each with a step that no cache has seen. The last ones are refreshed. Each
// refresh is later by a minute, or by a step if that is longer, so that it has new points. To avoid waiting for
// hours, such a sequence starts in the past, and its last refresh ends at the present.
func (v view) part(firstLoads, refreshed int64) Part {
	first := Row{Name: v.name + ", first load", Limit: v.firstLimit}
	refresh := Row{Name: v.name + ", refresh", Limit: v.refreshLimit}
	p := Part{Name: v.name}
	for extra := firstLoads - 1; extra >= 0; extra-- {
		step := v.step + extra*second
		if extra >= refreshed {
			p.Bursts = append(p.Bursts, Burst{Row: first, Paths: v.load(step, 0)})
			continue
		}
		p.Bursts = append(p.Bursts, Burst{Row: first, Paths: v.load(step, refreshes*moveOf(step))})
		for left := int64(refreshes - 1); left >= 0; left-- {
			p.Bursts = append(p.Bursts, Burst{Row: refresh, AfterWrite: left == 0, Paths: v.load(step, left*moveOf(step))})
		}
	}
	p.Profiles = map[string]func(int64) Burst{
		v.name + " first": func(i int64) Burst { return Burst{Paths: v.uncachedLoad(i, firstLoads)} },
		v.name + " refresh": func(i int64) Burst {
			return Burst{Paths: v.load(v.step, (refreshes-i%(refreshes+1))*moveOf(v.step))}
		},
	}
	return p
}

// uncachedLoad returns load i of a sequence that cycles through some steps. Each cycle has another alignment, which
// muster caches separately.
func (v view) uncachedLoad(i, steps int64) func(present int64) []string {
	step := v.step + i%steps*second
	return v.load(step, (1+i/steps)*second%step)
}

// moveOf returns the time between two refreshes, which is a multiple of the step.
func moveOf(step int64) int64 { return max(step, floor(minute, step)) }

// load returns the requests of the graphs. As in Grafana, their range is aligned to the step; it is then moved back by age.
func (v view) load(step, age int64) func(present int64) []string {
	return func(present int64) (paths []string) {
		end := floor(present, step) - age
		start := end - floor(v.length, step)
		for _, expr := range graphs(step) {
			paths = append(paths, fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=%d", url.QueryEscape(expr), start/second, end/second, step/second))
		}
		return paths
	}
}

func repeated(name string, times int64, burst func(i int64) Burst) Part {
	p := Part{Name: name, Profiles: map[string]func(int64) Burst{name: burst}}
	for i := range times {
		p.Bursts = append(p.Bursts, burst(i))
	}
	return p
}

// labelValues is the request that fills the dashboard's list of hosts.
func labelValues(int64) Burst {
	match := url.Values{"match[]": {`node_uname_info{job="node"}`}}.Encode()
	return Burst{Row: Row{Name: "label values, 15d", Limit: 12}, Paths: func(present int64) []string {
		return []string{fmt.Sprintf("/api/v1/label/instance/values?%s&start=%d&end=%d", match, (present-15*day)/second, present/second)}
	}}
}

const sloBursts = 5

// slo is the share of failed requests in 30 days, evaluated each minute.
func slo(i int64) Burst {
	expr := url.QueryEscape(`sum(increase(http_requests_total{code=~"5.."}[30d])) / sum(increase(http_requests_total[30d]))`)
	age := (sloBursts - 1 - i%sloBursts) * minute
	return Burst{Row: Row{Name: "30-day SLO, repeated"}, Paths: func(present int64) []string {
		return []string{fmt.Sprintf("/api/v1/query?query=%s&time=%d", expr, (present-age)/second)}
	}}
}
