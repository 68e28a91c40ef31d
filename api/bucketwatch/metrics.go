package bucketwatch

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/ship/claim"
)

var (
	ageDesc = prometheus.NewDesc("muster_bucket_catalogue_age_seconds",
		"Time since the listing in this node's catalogue of the bucket; +Inf if it has none.", nil, nil)
	bytesDesc = prometheus.NewDesc("muster_bucket_tenant_bytes",
		"Size of a tenant's blocks in the bucket, without marked and superseded blocks. Only the node that lists the bucket exports it.", []string{"tenant"}, nil)
	unservedDesc = prometheus.NewDesc("muster_bucket_unserved_blocks",
		"Blocks that queries need and no Store Gateway serves, by age: young (queries warn) or old (queries fail). Of the nodes with gateways, only the node that lists the bucket exports it. A node that reads the bucket itself exports the blocks that failed a query in the last hour and still fail when it repeats the read, as old.", []string{"age"}, nil)
	lostDesc = prometheus.NewDesc("muster_bucket_lost_blocks",
		"Missing and damaged blocks whose loss is not accepted, and needed blocks with a deletion mark. Only the node that lists the bucket exports it.", nil, nil)
	readOnlyDesc = prometheus.NewDesc("muster_bucket_read_only",
		"1 if this node does not upload, because another instance of the cluster uses the bucket, or other members use a different copy of it.", nil, nil)
	pendingDesc = prometheus.NewDesc("muster_bucket_compaction_pending_jobs",
		"Compactions that are due for the tenants assigned to this node.", nil, nil)
	lagDesc = prometheus.NewDesc("muster_bucket_compaction_lag_seconds",
		"Time for which this node's oldest pending compaction has been due.", nil, nil)
	blockedDesc = prometheus.NewDesc("muster_bucket_blocked_tasks",
		"Compactions, erasures and deletions of blocks that cannot proceed, by reason: denied (1 if the node may not delete), failed (retried), replacement (a damaged block supersedes good blocks) or erasure (needs muster bucket erase).", []string{"reason"}, nil)
)

// Describe implements prometheus.Collector.
func (w *Watcher) Describe(out chan<- *prometheus.Desc) {
	out <- ageDesc
	out <- bytesDesc
	out <- unservedDesc
	out <- lostDesc
	out <- readOnlyDesc
	out <- pendingDesc
	out <- lagDesc
	out <- blockedDesc
}

// Collect implements prometheus.Collector.
func (w *Watcher) Collect(out chan<- prometheus.Metric) {
	age := math.Inf(1)
	if c := w.Catalogue.Latest(); c != nil {
		age = w.Catalogue.Age(c).Seconds()
	}
	out <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age)
	if direct := w.directReads(); direct != nil {
		out <- prometheus.MustNewConstMetric(unservedDesc, prometheus.GaugeValue, float64(direct.GetUnreadable().GetCount()), "old")
	}
	w.collectCompaction(out)
	var readOnly float64
	if w.Claim.Refusal(claim.Upload) != nil {
		readOnly = 1
	}
	out <- prometheus.MustNewConstMetric(readOnlyDesc, prometheus.GaugeValue, readOnly)
	s := w.last.Load()
	if s == nil {
		return
	}
	lost := s.GetRestoring().GetCount() + s.GetLost().GetCount() + s.GetOrphaned().GetCount() + s.GetMarkedByCopy().GetCount()
	out <- prometheus.MustNewConstMetric(lostDesc, prometheus.GaugeValue, float64(lost))
	for tenant, bytes := range s.bytes {
		out <- prometheus.MustNewConstMetric(bytesDesc, prometheus.GaugeValue, float64(bytes), tenant)
	}
	if !s.GetAudited() {
		return
	}
	out <- prometheus.MustNewConstMetric(unservedDesc, prometheus.GaugeValue, float64(s.GetUnserved().GetCount()), "old")
	out <- prometheus.MustNewConstMetric(unservedDesc, prometheus.GaugeValue, float64(s.GetUnloaded().GetCount()), "young")
}

func (w *Watcher) collectCompaction(out chan<- prometheus.Metric) {
	s := w.compactionStatus()
	var lagMs, denied int64
	if s.GetPendingJobs() > 0 {
		lagMs = w.Catalogue.Now().UnixMilli() - s.GetDueMs()
	}
	if s.GetDenied() != "" {
		denied = 1
	}
	out <- prometheus.MustNewConstMetric(pendingDesc, prometheus.GaugeValue, float64(s.GetPendingJobs()))
	out <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, float64(lagMs)/1000)
	blocked := map[string]int64{
		"denied": denied, "failed": s.GetFailed().GetCount(), "replacement": s.GetKept().GetCount(), "erasure": s.GetUnerased().GetCount(),
	}
	for reason, count := range blocked {
		out <- prometheus.MustNewConstMetric(blockedDesc, prometheus.GaugeValue, float64(count), reason)
	}
}
