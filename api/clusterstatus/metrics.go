package clusterstatus

import (
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/timing"
)

var (
	problemsDesc = prometheus.NewDesc("muster_cluster_problems",
		"Number of problems that make the cluster status unhealthy. A node without a leader counts only its own problems.", []string{"kind"}, nil)
	criticalDesc = prometheus.NewDesc("muster_cluster_critical_problems",
		"Number of problems through which service or data is being lost, or soon will be. 0 on a node without a leader.", []string{"kind"}, nil)
	shortenedDesc = prometheus.NewDesc("muster_series_retention_shortened_tenants",
		"Number of tenants whose series_retention has been shortened or restored, and can still be corrected without a loss.", nil, nil)
)

// problemCounts holds the number of problems for each value of the label kind.
type problemCounts map[string]problemCount

type problemCount struct{ all, critical int }

func noProblems() problemCounts {
	counts := problemCounts{}
	for _, kind := range alarmKinds {
		if kind.label != "" {
			counts[kind.label] = problemCount{}
		}
	}
	return counts
}

type problemCollector struct {
	name      string
	node      Node
	counts    timing.Amortized[problemCounts] // the status of a thousand nodes takes 0.3s
	shortened timing.Amortized[int]
}

// NewProblemCollector exports the status' problems by kind. It uses the named node's local view, so a scrape sends no
// request and needs no leader. A node without a cluster exports zeros.
func NewProblemCollector(name string, node Node) prometheus.Collector {
	return &problemCollector{name: name, node: node}
}

func (*problemCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- problemsDesc
	ch <- criticalDesc
	ch <- shortenedDesc
}

func (c *problemCollector) Collect(ch chan<- prometheus.Metric) {
	for label, count := range c.counts.Get(c.count) {
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, float64(count.all), label)
		ch <- prometheus.MustNewConstMetric(criticalDesc, prometheus.GaugeValue, float64(count.critical), label)
	}
	shortened := c.shortened.Get(func() int { return len(ShortenedTenants(c.node.State())) })
	ch <- prometheus.MustNewConstMetric(shortenedDesc, prometheus.GaugeValue, float64(shortened))
}

func (c *problemCollector) count() problemCounts {
	counts := noProblems()
	st := c.node.State()
	if st.Cluster() == nil {
		return counts
	}
	healths := HealthsOf(c.node)
	now := c.node.Time()
	leader, _ := c.node.Leader()
	// Raft can name a leader that this node cannot reach. Its reports of all members are then outdated.
	if leader != c.name && !alive(health.Of(healths, leader)) {
		leader = ""
	}
	status := Judge(StatusInputs{State: st, Healths: healths, Leader: leader, Now: now})
	isSpare := sync.OnceValue(func() bool { return health.ServesWithoutImpaired(st, healths, now.UnixMilli()) })
	for _, alarm := range status.Alarms {
		isOwn := alarm.kind == alarmNoLeader || (alarm.Node == c.name && alarm.kind != alarmNodeDown)
		if !alarm.Problem || (status.Local && !isOwn) {
			continue
		}
		count := counts[alarm.Kind]
		count.all++
		if !status.Local && status.isCritical(alarm, isSpare) {
			count.critical++
		}
		counts[alarm.Kind] = count
	}
	return counts
}

// isCritical reports whether a problem must page. isSpare reports whether the cluster works without its failed nodes.
func (o *Status) isCritical(problem Alarm, isSpare func() bool) bool {
	switch alarmKinds[problem.kind].paging {
	case pagesNever:
		return false
	case pagesUnlessSpare:
		return !isSpare()
	case pagesUnlessRepairing:
		return !o.isRepairing()
	default:
		return true
	}
}

// isRepairing reports whether missing replicas are being restored, or only wait for a stopped node or for the end of
// maintenance.
func (o *Status) isRepairing() bool {
	expected := o.Maintenance || slices.ContainsFunc(o.Alarms, Alarm.isFailedNode)
	for _, n := range o.Nodes {
		if n.Repair != nil && n.Repair.HeldUpBy != "" && n.Impaired == "" {
			return false
		}
		expected = expected || (n.Repair != nil && n.Repair.State != "pending") || n.State == drained
	}
	return expected
}
