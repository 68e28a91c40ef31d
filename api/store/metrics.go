package store

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds the StoreAPI metrics. They use Thanos' names, so that Thanos' dashboards work.
type metrics struct {
	series  prometheus.Histogram
	chunks  prometheus.Histogram
	pending prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	auto := promauto.With(reg)
	return &metrics{
		series: auto.NewHistogram(prometheus.HistogramOpts{
			Name:    "thanos_store_server_series_requested",
			Help:    "Series sent per Series call.",
			Buckets: prometheus.ExponentialBuckets(1, 10, 7),
		}),
		chunks: auto.NewHistogram(prometheus.HistogramOpts{
			Name:    "thanos_store_server_chunks_requested",
			Help:    "Chunks sent per Series call.",
			Buckets: prometheus.ExponentialBuckets(1, 10, 9),
		}),
		pending: auto.NewGauge(prometheus.GaugeOpts{
			Name: "thanos_store_server_pending_series_requests",
			Help: "Series calls that are waiting because the concurrency limit is reached.",
		}),
	}
}
