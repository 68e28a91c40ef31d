package tsdb

import (
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// lateMetric is the quoted name of the TSDB's counter of out-of-order samples.
const lateMetric = `"prometheus_tsdb_head_out_of_order_samples_appended_total"`

// lateCounter counts accepted out-of-order samples. The TSDB exposes this number only as a metric,
// so lateCounter is a prometheus.Registerer that keeps that metric and ignores all others.
type lateCounter struct {
	appended []prometheus.Counter // the TSDB's counters for floats and histograms
	counted  [2]int64             // their values at the last update
	total    *atomic.Int64        // number of out-of-order samples across all tenants
}

// Register implements prometheus.Registerer.
func (l *lateCounter) Register(c prometheus.Collector) error {
	vec, ok := c.(*prometheus.CounterVec)
	if !ok {
		return nil
	}
	described := make(chan *prometheus.Desc, 1)
	vec.Describe(described)
	if strings.Contains((<-described).String(), lateMetric) {
		l.appended = []prometheus.Counter{vec.WithLabelValues("float"), vec.WithLabelValues("histogram")}
	}
	return nil
}

// MustRegister implements prometheus.Registerer.
func (l *lateCounter) MustRegister(all ...prometheus.Collector) {
	for _, c := range all {
		_ = l.Register(c)
	}
}

// Unregister implements prometheus.Registerer.
func (*lateCounter) Unregister(prometheus.Collector) bool { return true }

// update adds the out-of-order samples of the last commit to the total, and returns how many
// floats and histograms they are. The caller holds the writing lock.
func (l *lateCounter) update() (floats, histograms int64) {
	before := l.counted
	for i, c := range l.appended {
		var m dto.Metric
		if c.Write(&m) == nil {
			l.counted[i] = int64(m.GetCounter().GetValue())
		}
	}
	floats, histograms = l.counted[0]-before[0], l.counted[1]-before[1]
	l.total.Add(floats + histograms)
	return floats, histograms
}

// LateSamples returns the number of out-of-order samples accepted since startup. Every replica
// counts the samples that it stores.
func (d *DB) LateSamples() int64 { return d.cfg.late.Load() }
