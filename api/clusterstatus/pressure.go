package clusterstatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// ThrottledTenant describes a tenant whose writes get 503 because of its memory use. The sizes are measured on
// one of the nodes at its last refusal.
type ThrottledTenant struct {
	Tenant string         `json:"tenant"`
	Cause  throttle.Cause `json:"cause"`
	Nodes  []string       `json:"nodes"`
	// AgoMS is the time since the last refusal, or 0 while the tenant is throttled.
	AgoMS int64 `json:"ago_ms"`
	// Stopped is true if all writes were refused, and not only the writes that need more memory.
	Stopped    bool  `json:"stopped"`
	Series     int64 `json:"series"`
	Bytes      int64 `json:"bytes"`
	UsualBytes int64 `json:"usual_bytes"`
	// Metric and Label have grown.
	Metric string `json:"metric,omitempty"`
	Label  string `json:"label,omitempty"`
}

// throttledOf merges the reports of live nodes into one entry per tenant.
func throttledOf(healths []*clusterpb.Health) (merged []ThrottledTenant) {
	var all []ThrottledTenant
	for _, r := range liveReports(healths) {
		for _, t := range r.GetThrottledTenants() {
			all = append(all, ThrottledTenant{
				Tenant: t.GetTenant(), Cause: throttle.Cause(t.GetCause()), Nodes: []string{r.GetNode()}, AgoMS: t.GetAgoMs(), Stopped: t.GetStopped(),
				Series: t.GetSeries(), Bytes: t.GetBytes(), UsualBytes: t.GetUsualBytes(), Metric: t.GetMetric(), Label: t.GetLabel(),
			})
		}
	}
	slices.SortStableFunc(all, func(a, b ThrottledTenant) int {
		return cmp.Or(cmp.Compare(a.AgoMS, b.AgoMS), cmp.Compare(b.Bytes, a.Bytes))
	})
	for _, t := range all {
		i := slices.IndexFunc(merged, func(m ThrottledTenant) bool { return m.Tenant == t.Tenant })
		switch {
		case i < 0:
			merged = append(merged, t)
		case t.AgoMS == 0 || merged[i].AgoMS > 0:
			merged[i].Nodes = append(merged[i].Nodes, t.Nodes...)
			slices.Sort(merged[i].Nodes)
		}
	}
	return merged
}

func liveReports(healths []*clusterpb.Health) (reports []*clusterpb.Report) {
	for _, h := range healths {
		if alive(h) {
			reports = append(reports, h.GetReport())
		}
	}
	return reports
}

// addThrottled warns about throttled tenants.
func (o *Status) addThrottled(healths []*clusterpb.Health) {
	o.Throttled = throttledOf(healths)
	for _, t := range o.Throttled[:min(len(o.Throttled), maxNamedTenants)] {
		next := []Step{usageStep(t.Tenant)}
		if t.Cause == throttle.Series {
			next = append(next, Step{When: "refuses series beyond N permanently, which unblocks the sender's queue", Command: "muster tenant set " + t.Tenant + " --active-series N"})
		}
		o.warn(alarmMemory, next, "%s", t.text())
	}
	if more := len(o.Throttled) - maxNamedTenants; more > 0 {
		o.warn(alarmMemory, []Step{{When: "see the field throttled_tenants", Command: "muster cluster status -o json"}}, "%s throttled in the last ten minutes", state.Plural(more, "more tenant"))
	}
}

func usageStep(tenant string) Step {
	return Step{When: "shows its largest metrics and labels", Command: "muster tenant usage " + tenant}
}

func (t *ThrottledTenant) text() string {
	text := fmt.Sprintf("tenant %s is throttled on %s, and its senders must retry (503)", t.Tenant, state.ShortList(t.Nodes))
	if t.AgoMS > 0 {
		text = fmt.Sprintf("tenant %s was throttled on %s until %s", t.Tenant, state.ShortList(t.Nodes), agoText(t.AgoMS))
	}
	if t.Cause == throttle.Backlog {
		return text + ": its backlog of late samples filled the memory; the writes continue once those are in blocks"
	}
	text += fmt.Sprintf(": its %s grew from %d to %d MiB on a node (%d series)", t.Cause, t.UsualBytes>>20, t.Bytes>>20, t.Series)
	if t.Metric != "" {
		text += fmt.Sprintf(", most in metric %q", t.Metric)
	}
	if t.Label != "" {
		text += fmt.Sprintf(" and label %q", t.Label)
	}
	return text + fmt.Sprintf("; see `muster tenant usage %s`, and fix the sender or limit active_series", t.Tenant)
}

func agoText(ms int64) string {
	return max(time.Duration(ms)*time.Millisecond, time.Second).Round(time.Second).String() + " ago"
}

// addShortages warns about nodes that refuse all writes for lack of memory, or recently did. The rings report a
// problem if that leaves slots without a quorum.
func (o *Status) addShortages(healths []*clusterpb.Health) {
	for _, r := range liveReports(healths) {
		s := r.GetMemoryShortage()
		if s == nil {
			continue
		}
		text := r.GetNode() + " refuses all writes (503) because its memory is full"
		if s.GetAgoMs() > 0 {
			text = fmt.Sprintf("%s refused all writes (503) until %s because its memory was full", r.GetNode(), agoText(s.GetAgoMs()))
		}
		next := []Step{{When: "lists the largest tenants", Command: "muster top"}}
		if tenant := s.GetLargestTenant(); tenant != "" {
			text += fmt.Sprintf("; tenant %s used the most, see `muster tenant usage %[1]s`", tenant)
			next = []Step{usageStep(tenant)}
		}
		o.warn(alarmMemory, next, "%s: limit active_series, raise --memory-budget or add nodes", text)
	}
}

// addDrops warns about nodes that have recently dropped blocks for disk space.
func (o *Status) addDrops(healths []*clusterpb.Health) {
	for _, r := range liveReports(healths) {
		d := r.GetRecentDrops()
		if d == nil {
			continue
		}
		tenants := strings.Join(d.GetTenants(), ", ")
		if more := d.GetTenantsTotal() - int64(len(d.GetTenants())); more > 0 {
			tenants += fmt.Sprintf(" and %d more", more)
		}
		where := "the bucket has their samples"
		if !r.GetHasBucket() {
			where = "no bucket has their samples"
		}
		o.warn(alarmDroppedBlocks, []Step{{When: "shows each tenant's disk space", Command: "muster tenant usage"}},
			"%s dropped %s (%.1f MiB) of %s for disk space in the last ten minutes; %s: shorten a retention, or give the node more space",
			r.GetNode(), state.Plural(int(d.GetBlocks()), "block"), float64(d.GetBytes())/(1<<20), tenants, where)
	}
}
