package ruler

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	evaluations                           prometheus.Histogram
	failures, skipped, takeovers, dropped prometheus.Counter
}

func newMetrics(r *Ruler) *metrics {
	f := promauto.With(r.cfg.Reg)
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_rule_groups", Help: "Rule groups that this node evaluates."},
		func() float64 { return float64(len(r.allWorkers())) })
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_rule_groups_failing", Help: "Rule groups on this node in which a rule's last evaluation failed."},
		func() float64 { return float64(r.Report().GetFailingGroups()) })
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_rule_groups_late", Help: "Rule groups on this node that are behind their schedule, or have recently skipped evaluations. Waiting for a sender does not count."},
		func() float64 { return float64(r.Report().GetLateGroups()) })
	return &metrics{
		evaluations: f.NewHistogram(prometheus.HistogramOpts{
			Name: "muster_rule_group_duration_seconds", Help: "Duration of the finished evaluations of rule groups, including their writes.",
			Buckets: []float64{0.01, 0.1, 1, 10, 60},
		}),
		failures:  f.NewCounter(prometheus.CounterOpts{Name: "muster_rule_evaluation_failures_total", Help: "Evaluations of single rules that failed, and are not retried."}),
		skipped:   f.NewCounter(prometheus.CounterOpts{Name: "muster_rule_group_evaluations_skipped_total", Help: "Evaluations of rule groups that never ran, because the group is too slow or was stopped for more than an hour."}),
		dropped:   f.NewCounter(prometheus.CounterOpts{Name: "muster_rule_results_dropped_total", Help: "Samples of rules that were given up after a failed write, because they were too old, did not fit in the queue, or were refused on a retry."}),
		takeovers: f.NewCounter(prometheus.CounterOpts{Name: "muster_rule_group_takeovers_total", Help: "Rule groups that this node has continued from their checkpoint."}),
	}
}
