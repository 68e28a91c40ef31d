package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// chooseSenders commits to the control state which sender is preferred in each group of HA
// Prometheus replicas.
func (n *Node) chooseSenders(ctx context.Context, choices []*clusterpb.SenderChoice) error {
	answer, err := n.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: n.cfg.Name, Source: "write", Change: &clusterpb.Command_ChooseSenders{ChooseSenders: &clusterpb.ChooseSenders{Choices: choices}},
	})
	if r := answer.GetRefusal(); r != nil {
		return &state.RefusedError{Refusal: r}
	}
	return err
}

var preferredSince = prometheus.NewDesc("muster_ha_preferred_since_timestamp_seconds",
	"Time since which the sender has been preferred in its HA group. The reason is first (it was the first to send), or lag or missing_series of the previous sender. All nodes export the same value.",
	[]string{"tenant", "group", "sender", "reason"}, nil)

// preferredSenders exports one metric per group of HA Prometheus replicas, labeled with the sender
// whose samples are preferred.
type preferredSenders struct{ cluster *cluster.Node }

func (preferredSenders) Describe(to chan<- *prometheus.Desc) { to <- preferredSince }

func (p preferredSenders) Collect(to chan<- prometheus.Metric) {
	p.cluster.State().WalkSenderGroups(p.cluster.Time().UnixMilli(), func(t *clusterpb.Tenant, g *clusterpb.SenderGroup) {
		to <- prometheus.MustNewConstMetric(preferredSince, prometheus.GaugeValue, float64(g.GetSinceMs())/1000,
			t.GetId(), g.GetName(), g.GetPreferred(), sendergroup.ReasonText(g.GetReason()))
	})
}
