package door

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	accepted *prometheus.CounterVec
	refused  *prometheus.CounterVec
	open     *prometheus.GaugeVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	auto := promauto.With(reg)
	return &metrics{
		accepted: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_member_door_accepted_total",
			Help: "Connections accepted on the member port.",
		}, []string{"protocol"}),
		refused: auto.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_member_door_refused_total",
			Help: "Connections refused on the member port. The reasons are logged.",
		}, []string{"protocol"}),
		open: auto.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_member_door_connections",
			Help: "Open connections between this node and members, accepted and dialled.",
		}, []string{"protocol"}),
	}
}
