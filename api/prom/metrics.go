package prom

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	seconds    *prometheus.HistogramVec
	incomplete prometheus.Counter
	errors     *prometheus.CounterVec
	pieces     prometheus.Counter

	cacheHits, cacheMisses prometheus.Counter

	folds, memberFolds prometheus.Counter
	foldFallbacks      *prometheus.CounterVec
}

func newMetrics(a *API, reg prometheus.Registerer) *metrics {
	auto := promauto.With(reg)
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_query_memory_bytes", Help: "Memory currently reserved by queries and other reads, in bytes.",
	}, func() float64 { used, _ := a.cfg.Memory.Used(); return float64(used) })
	auto.NewCounterFunc(prometheus.CounterOpts{
		Name: "muster_query_memory_refused_total", Help: "Queries and other reads that failed because they could not reserve more memory.",
	}, func() float64 { _, refused := a.cfg.Memory.Used(); return float64(refused) })
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_query_waiting", Help: "Queries that are waiting for memory or because the concurrency limit is reached.",
	}, func() float64 { return float64(a.waiting()) })
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_query_cache_bytes", Help: "Memory of cached query results, in bytes.",
	}, func() float64 { return float64(a.results.Stats().Bytes) })
	auto.NewCounterFunc(prometheus.CounterOpts{
		Name: "muster_query_cache_evictions_total", Help: "Cached query results that were evicted because the cache was full.",
	}, func() float64 { return float64(a.results.Stats().Evictions) })
	steps := auto.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_query_cache_steps_total", Help: "Steps of range queries and segments of long ranges that were looked up in the result cache, by result: hit or miss.",
	}, []string{"result"})
	return &metrics{
		cacheHits:   steps.WithLabelValues("hit"),
		cacheMisses: steps.WithLabelValues("miss"),
		folds: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_query_folds_total",
			Help: "Selectors that were evaluated in one pass with their range function or aggregation.",
		}),
		memberFolds: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_query_member_folds_total",
			Help: "Folds whose series were divided among the members.",
		}),
		foldFallbacks: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_query_fold_fallbacks_total",
			Help: "Folds that were left to the PromQL engine, by reason: groups, histograms, labels, values, memory or error. With the reason members, the querying node took over.",
		}, []string{"reason"}),
		pieces: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_query_pieces_total",
			Help: "Pieces in which range queries ran because they did not fit into memory.",
		}),
		seconds: auto.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "muster_query_duration_seconds",
			Help:    "Duration of query API requests.",
			Buckets: []float64{.005, .02, .1, .5, 2, 10, 60},
		}, []string{"endpoint"}),
		incomplete: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_query_incomplete_total",
			Help: "Queries whose result was incomplete.",
		}),
		errors: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_query_errors_total",
			Help: "Query API requests that returned an error, by endpoint and error type.",
		}, []string{"endpoint", "type"}),
	}
}
