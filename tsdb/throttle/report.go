package throttle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// A Cause is the kind of data for which a tenant is throttled.
type Cause string

// The causes, as they appear in metrics and heartbeats.
const (
	Series     Cause = "series"
	Histograms Cause = "histograms"
	Backlog    Cause = "backlog"
)

const (
	// throttledFor is how long after a refusal a tenant is reported as throttled. It outlasts a sender's backoff.
	throttledFor = time.Minute
	// reportedFor is how long the report is kept.
	reportedFor = 10 * time.Minute
)

// ErrThrottled is wrapped by the errors for a throttled tenant's writes.
var ErrThrottled = errors.New("throttled")

func (t *Tenant) refusal(cause Cause) error {
	node := t.governor.cfg.Node
	if cause == Backlog {
		return fmt.Errorf("tenant %s is %w on %s until its late samples are written to blocks: retry, and if this lasts, send the backlog more slowly or raise --memory-budget",
			t.name, ErrThrottled, node)
	}
	return fmt.Errorf("tenant %s is %w on %s because its growth fills the memory: retry, find what grew with `muster tenant usage %[1]s`, and fix the sender, limit active_series or raise --memory-budget",
		t.name, ErrThrottled, node)
}

// A Report describes a tenant at the last time when it was throttled.
type Report struct {
	Tenant string
	Cause  Cause
	At     time.Time
	// Stopped is true if all writes were refused, and not only growth.
	Stopped    bool
	Size       Size
	UsualBytes int64
	// Metric and Label have grown. Either may be empty.
	Metric, Label string
}

// IsCurrent reports whether the tenant is still throttled.
func (r *Report) IsCurrent() bool { return time.Since(r.At) <= throttledFor }

// decisions is the immutable result of an update.
type decisions struct {
	stopped    map[string]error
	allStopped bool
	reports    []Report
	largest    string // the tenant that uses the most memory
	sole       string // the only tenant that has series, if there is exactly one
	soleCauses bool   // whether that tenant has grown or has a backlog
}

func (g *Governor) publish(now time.Time, sum totals) *decisions {
	d := &decisions{stopped: map[string]error{}}
	var most int64
	for name, t := range g.tenants {
		if size := t.size.Bytes + t.size.LateBytes; size > most {
			d.largest, most = name, size
		}
		if t.stoppedFor != "" {
			d.stopped[name] = t.refusal(t.stoppedFor)
		}
		if t.stoppedFor != "" || t.refusedAt.Equal(now) {
			t.updateReport(now)
		}
		if now.Sub(t.report.At) < reportedFor {
			d.reports = append(d.reports, t.report)
		}
		if sum.active == 1 && now.Sub(t.activeAt) < activeFor {
			d.sole, d.soleCauses = name, g.causedAt.Equal(now)
		}
	}
	d.allStopped = sum.active > 0 && int64(len(d.stopped)) >= sum.active
	slices.SortFunc(d.reports, func(a, b Report) int {
		return cmp.Or(b.At.Compare(a.At), cmp.Compare(b.Size.Bytes, a.Size.Bytes), cmp.Compare(a.Tenant, b.Tenant))
	})
	g.published.Store(d)
	return d
}

func (t *Tenant) updateReport(now time.Time) {
	r := &t.report
	began := !r.IsCurrent()
	r.Tenant, r.At, r.Stopped = t.name, now, t.stoppedFor != ""
	if t.compacting && !began { // the head is shrinking
		return
	}
	cause := cmp.Or(t.stoppedFor, t.growthCause())
	if began || cause != r.Cause {
		r.Metric, r.Label = "", ""
		t.describedAt = time.Time{}
	}
	r.Cause, r.Size, r.UsualBytes = cause, t.size, t.usual
	if began {
		t.governor.cfg.Log.Warn("tenant throttled, its writes get 503", "tenant", t.name, "cause", cause,
			"series", t.size.Series, "bytes", t.size.Bytes, "usual_bytes", t.usual, "next", "muster tenant usage "+t.name)
	}
}

// describeGrowth adds the metric and the label to one report. They outlast the compaction of the head.
func (g *Governor) describeGrowth(ctx context.Context) {
	g.mu.Lock()
	t := g.mostGrown(func(t *Tenant) bool {
		return t.report.Cause != Backlog && t.excess() > 0 && t.report.At.Sub(t.describedAt) >= throttledFor
	})
	if t == nil {
		g.mu.Unlock()
		return
	}
	t.describedAt = time.Now()
	head, cause := t.head, t.report.Cause
	g.mu.Unlock()

	metric, label := head.Growth(ctx, cause)
	g.mu.Lock()
	defer g.mu.Unlock()
	t.report.Metric, t.report.Label = metric, label
}

// Refuses returns an error while all writes of a tenant must be refused.
func (g *Governor) Refuses(tenant string) error { return g.published.Load().stopped[tenant] }

// RefusesAll reports whether that is the case for every tenant that has series.
func (g *Governor) RefusesAll() bool { return g.published.Load().allStopped }

// Largest returns the tenant that uses the most memory, or "" if there is none.
func (g *Governor) Largest() string { return g.published.Load().largest }

// Spares reports whether a tenant may write beyond the limit that Update has returned. That lets a second
// tenant start on a node that a sole tenant has filled.
func (g *Governor) Spares(tenant string) bool {
	d := g.published.Load()
	return d.soleCauses && d.sole != tenant
}

// Reports returns the tenants that were throttled in the last ten minutes, the most recent first. The caller must
// not modify them. A nil Governor has none.
func (g *Governor) Reports() []Report {
	if g == nil {
		return nil
	}
	return g.published.Load().reports
}

var throttledDesc = prometheus.NewDesc("muster_ingest_tenant_throttled",
	"1 if this node has refused writes of the tenant in the last minute because of its memory use, by cause: series, histograms or backlog. It is 0 for some minutes afterwards.",
	[]string{"tenant", "cause"}, nil)

// Describe implements prometheus.Collector.
func (*Governor) Describe(ch chan<- *prometheus.Desc) { ch <- throttledDesc }

// Collect implements prometheus.Collector.
func (g *Governor) Collect(ch chan<- prometheus.Metric) {
	for _, r := range g.Reports() {
		value := 0.0
		if r.IsCurrent() {
			value = 1
		}
		ch <- prometheus.MustNewConstMetric(throttledDesc, prometheus.GaugeValue, value, r.Tenant, string(r.Cause))
	}
}
