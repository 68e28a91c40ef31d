package server

import (
	"time"

	"github.com/muster-metrics/muster/cluster/decommission"
)

// newCustody builds two components: the evacuator, which moves this node's data elsewhere when the
// node is removed, and the custodian, which serves the blocks that this node has taken over from
// removed nodes.
func (n *Node) newCustody() {
	log := n.component("custody")
	n.Custodian = decommission.NewCustodian(n.Adopted, decommission.CustodianConfig{
		Store:    n.DataDir.StoreID,
		State:    n.Cluster.State,
		Propose:  n.Cluster.Propose,
		Current:  n.StateConfirmed.Load,
		DiskFull: n.TSDB.DiskFull,
		Health:   n.Cluster.Health,
		Now:      n.Cluster.EarliestTime,
		Every:    n.cfg.Timing.Interval(10 * time.Second),
		Log:      log,
	})
	cfg := decommission.EvacuatorConfig{
		Node:      n.cfg.Name,
		Store:     n.DataDir.StoreID,
		State:     n.Cluster.State,
		Propose:   n.Cluster.Propose,
		Announced: n.ingest.Announced,
		Current:   n.StateConfirmed.Load,
		Data:      n.TSDB,
		Adopted:   n.Adopted,
		Every:     n.cfg.Timing.Round,
		Log:       log,
	}
	if n.Bucket != nil {
		cfg.Bucket = n.Bucket.copies
	}
	n.Evacuator = decommission.NewEvacuator(cfg)
}
