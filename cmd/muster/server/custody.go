package server

import (
	"time"

	"github.com/muster-metrics/muster/cluster/decommission"
)

// newCustody builds the evacuator, which moves this node's data elsewhere when the node is removed, and the custodian,
// which migrates the blocks in adopted/.
func (n *Node) newCustody() {
	log := n.component("custody")
	n.Custodian = decommission.NewCustodian(decommission.CustodianConfig{
		Dir:     n.DataDir.Join("adopted"),
		Store:   n.DataDir.StoreID,
		Data:    n.TSDB,
		State:   n.Cluster.State,
		Propose: n.Cluster.Propose,
		Current: n.StateConfirmed.Load,
		Health:  n.Cluster.Health,
		Now:     n.Cluster.EarliestTime,
		Every:   n.cfg.Timing.Interval(10 * time.Second),
		Log:     log,
	})
	cfg := decommission.EvacuatorConfig{
		Node:      n.cfg.Name,
		Store:     n.DataDir.StoreID,
		State:     n.Cluster.State,
		Propose:   n.Cluster.Propose,
		Announced: n.ingest.Announced,
		Current:   n.StateConfirmed.Load,
		Data:      n.TSDB,
		Every:     n.cfg.Timing.Round,
		Log:       log,
	}
	if n.Bucket != nil {
		cfg.Bucket = n.Bucket.copies
	}
	n.Evacuator = decommission.NewEvacuator(cfg)
}
