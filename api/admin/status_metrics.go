package admin

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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

// The counts are cached for a multiple of the time that they took, because the status of a thousand nodes takes 0.3s.
const (
	problemsTTLFactor = 100
	maxProblemsTTL    = time.Minute
)

type problemCollector struct {
	node Node

	mu     sync.Mutex
	counts [problemKinds]int
	until  time.Time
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
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	st := c.node.State()
	if st.Cluster() == nil || began.Before(c.until) {
		return c.counts
	}
	leader, _ := c.node.Leader()
	c.counts = statusOf(st, healthsOf(c.node), leader, nil, nil, c.node.Time()).problemCounts
	c.until = began.Add(min(problemsTTLFactor*time.Since(began), maxProblemsTTL))
	return c.counts
}
