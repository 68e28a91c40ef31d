package ship

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds the shipper's metrics. The thanos_ metrics have the same meaning as in Thanos'
// shipper.
type metrics struct {
	syncs, syncFailures, uploads, failures, corrupted *prometheus.CounterVec // thanos_shipper_* counters, by tenant

	bytes, found prometheus.Counter
	skipped      *prometheus.CounterVec
	pending      prometheus.GaugeFunc
	lastSync     prometheus.Gauge
	duration     prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, l *Ledger, pending func() (blocks int, oldest int64)) *metrics {
	f := promauto.With(reg)
	byTenant := func(name, help string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: "thanos_shipper_" + name, Help: help}, []string{"tenant"})
	}
	m := &metrics{
		syncs:        byTenant("dir_syncs_total", "Scans of a tenant's blocks."),
		syncFailures: byTenant("dir_sync_failures_total", "Scans of a tenant's blocks that had at least one error."),
		uploads:      byTenant("uploads_total", "Blocks uploaded."),
		failures:     byTenant("upload_failures_total", "Blocks that could not be uploaded or verified. They are retried."),
		corrupted:    byTenant("corrupted_blocks_total", "Block directories whose meta.json could not be read, counted at each scan."),
		bytes:        f.NewCounter(prometheus.CounterOpts{Name: "muster_ship_upload_bytes_total", Help: "Bytes of the blocks uploaded."}),
		found:        f.NewCounter(prometheus.CounterOpts{Name: "muster_ship_found_total", Help: "Local blocks that needed no upload, because shipped blocks had all their samples."}),
		skipped:      f.NewCounterVec(prometheus.CounterOpts{Name: "muster_ship_skipped_total", Help: "Blocks that are not shipped, counted at each scan."}, []string{"reason"}),
		pending: f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_ship_pending_blocks", Help: "Local blocks whose samples are not known to be in the bucket yet."},
			func() float64 { n, _ := pending(); return float64(n) }),
		lastSync: f.NewGauge(prometheus.GaugeOpts{Name: "muster_ship_last_success_timestamp_seconds", Help: "Unix time at which the last successful scan ended."}),
		duration: f.NewHistogram(prometheus.HistogramOpts{Name: "muster_ship_sync_duration_seconds", Help: "Duration of a scan, including its uploads.", Buckets: prometheus.ExponentialBuckets(0.01, 4, 9)}),
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_ship_oldest_pending_timestamp_seconds", Help: "End time of the oldest block that is waiting for upload, or 0 if there is none."},
		func() float64 { _, end := pending(); return float64(end) / 1000 })
	if l != nil {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_ship_ledger_blocks", Help: "Local blocks recorded as safely stored in the bucket."},
			func() float64 { return float64(l.Len()) })
	}
	return m
}

// forget removes the metric series of a deleted tenant.
func (m *metrics) forget(tenant string) {
	for _, c := range []*prometheus.CounterVec{m.syncs, m.syncFailures, m.uploads, m.failures, m.corrupted} {
		c.DeleteLabelValues(tenant)
	}
}
