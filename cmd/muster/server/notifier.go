package server

import (
	"context"
	"slices"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
)

// newNotifier builds the component that sends alerts, both this node's and those that other members cannot deliver.
func (n *Node) newNotifier() {
	relay := fanout.Handle(n.members, "relay-alerts", func(ctx context.Context, batch notify.Batch) (notify.Receipt, error) {
		return n.notifier.Deliver(ctx, batch), nil
	})
	n.notifier = notify.New(notify.Config{
		Alertmanagers: n.cfg.Alertmanagers,
		State:         n.Cluster.State,
		Now:           n.now,
		Members:       n.otherMembers,
		Relay:         relay.Within(notify.RelayTimeout).Do,
		Timing:        n.cfg.Timing,
		Log:           n.component("rules"),
		Reg:           n.Reg,
	})
}

// otherMembers includes the silent members, because all members appear silent while there is no leader.
func (n *Node) otherMembers() []string {
	live, silent := n.members.Live()
	return slices.DeleteFunc(slices.Concat(live, silent), func(name string) bool { return name == n.cfg.Name })
}
