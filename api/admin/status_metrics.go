package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/timing"
)

// problemKind classifies the problems of the status.
type problemKind int

const (
	problemLeader problemKind = iota
	problemNodeDown
	problemNodeImpaired
	problemControlState
	problemReplicas
	problemWrites
	problemLostSamples
	problemBucket
	problemBucketClaim
	problemBlocks
	problemHistory
	problemAlertmanager
	problemCertificate
	problemKinds // the number of kinds
)

// problemLabels has the values of the label kind, which docs/runbooks.md explains.
var problemLabels = [problemKinds]string{
	problemLeader:       "leader",
	problemNodeDown:     "node_down",
	problemNodeImpaired: "node_impaired",
	problemControlState: "control_state",
	problemReplicas:     "replicas",
	problemWrites:       "writes",
	problemLostSamples:  "lost_samples",
	problemBucket:       "bucket",
	problemBucketClaim:  "bucket_claim",
	problemBlocks:       "blocks",
	problemHistory:      "history",
	problemAlertmanager: "alertmanager",
	problemCertificate:  "certificate",
}

var problemsDesc = prometheus.NewDesc("muster_cluster_problems",
	"Number of problems that make the cluster status unhealthy, as this node sees them.", []string{"kind"}, nil)

type problemCollector struct {
	node   Node
	counts timing.Amortized[[problemKinds]int] // the status of a thousand nodes takes 0.3s
}

// NewProblemCollector exports the status' problems by kind. It uses the node's local view, so a scrape sends no
// request and needs no leader. A node without a cluster exports zeros.
func NewProblemCollector(node Node) prometheus.Collector { return &problemCollector{node: node} }

func (*problemCollector) Describe(ch chan<- *prometheus.Desc) { ch <- problemsDesc }

func (c *problemCollector) Collect(ch chan<- prometheus.Metric) {
	for kind, count := range c.count() {
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, float64(count), problemLabels[kind])
	}
}

func (c *problemCollector) count() [problemKinds]int {
	st := c.node.State()
	if st.Cluster() == nil {
		return [problemKinds]int{}
	}
	return c.counts.Get(func() [problemKinds]int {
		leader, _ := c.node.Leader()
		return statusOf(st, healthsOf(c.node), leader, nil, nil, c.node.Time()).problemCounts
	})
}
