package prom

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Queries returns the number of requests that this node's query API has served since startup, as
// counted by muster_query_duration_seconds.
func (a *API) Queries() (n uint64) {
	each := make(chan prometheus.Metric)
	go func() {
		defer close(each)
		a.metrics.seconds.Collect(each)
	}()
	for endpoint := range each {
		var m dto.Metric
		if endpoint.Write(&m) == nil {
			n += m.GetHistogram().GetSampleCount()
		}
	}
	return n
}
