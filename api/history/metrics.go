package history

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Values of the labels method and result.
const (
	methodSeries, methodLabelNames, methodLabelValues = "series", "label_names", "label_values"
	methodBlocks                                      = "blocks"
	resultSuccess, resultError, resultCanceled        = "success", "error", "canceled"
)

type metrics struct {
	up              *prometheus.GaugeVec
	requests, bytes *prometheus.CounterVec
	seconds         *prometheus.HistogramVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	auto := promauto.With(reg)
	return &metrics{
		up: auto.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_store_gateway_up", Help: "Whether a Store Gateway responded to this node's latest poll.",
		}, []string{"address"}),
		requests: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_store_gateway_requests_total", Help: "Reads from a Store Gateway, by method and result: success, error or canceled.",
		}, []string{"address", "method", "result"}),
		bytes: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_store_gateway_received_bytes_total", Help: "Bytes that reads received from a Store Gateway.",
		}, []string{"address"}),
		seconds: auto.NewHistogramVec(prometheus.HistogramOpts{
			Name: "muster_store_gateway_request_duration_seconds", Help: "Duration of reads from Store Gateways.",
			Buckets: []float64{.005, .02, .1, .5, 2, 10, 60},
		}, []string{"method"}),
	}
}

// add creates a gateway's series, so that rates include its first failure.
func (m *metrics) add(address string) {
	m.up.WithLabelValues(address)
	m.bytes.WithLabelValues(address)
	for _, method := range []string{methodSeries, methodLabelNames, methodLabelValues, methodBlocks} {
		m.seconds.WithLabelValues(method)
		for _, result := range []string{resultSuccess, resultError, resultCanceled} {
			m.requests.WithLabelValues(address, method, result)
		}
	}
}
