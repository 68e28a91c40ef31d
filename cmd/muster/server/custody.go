package server

import (
	"context"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb"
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
		cfg.Bucket = shippedBlocks{n.Bucket.Shipper, n.ledger}
	}
	n.Evacuator = decommission.NewEvacuator(cfg)
}

// shippedBlocks lets package decommission, which hands over the data of removed nodes, upload blocks and
// check which blocks are already in the bucket.
type shippedBlocks struct {
	shipper *ship.Shipper
	ledger  *ship.Ledger
}

func (s shippedBlocks) Ship(ctx context.Context) error {
	_, err := s.shipper.Sync(ctx)
	return err
}

func (s shippedBlocks) Safe(key tsdb.Key, block ulid.ULID) bool {
	return !s.ledger.Doubted() && s.ledger.Safe(key.Tenant, key.Incarnation, block)
}
