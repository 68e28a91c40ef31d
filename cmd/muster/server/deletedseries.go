package server

import (
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cmd/muster/server/deletedseries"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func (n *Node) deletedSeriesConfig() deletedseries.Config {
	return deletedseries.Config{
		State:    n.Cluster.State,
		Replayed: n.Ready.replayed.Load,
		DB:       n.TSDB,
		Every:    n.cfg.Timing.Interval(time.Second),
		Log:      n.component("tsdb"),
	}
}

func (n *Node) newSeriesEraser() *deletedseries.Eraser {
	// The ledger entry keeps the delay for readers of the bucket. The hint restores the entry if the shipper
	// forgets it before the block is in place.
	markShipped := func(key tsdb.Key, old ulid.ULID, meta *promtsdb.BlockMeta) error {
		if bucket := n.Bucket.objects.ID(); !(blockdir.Block{BlockMeta: *meta}).ShippedTo(bucket) {
			blockdir.MarkShipped(meta, bucket)
		}
		e := ship.Entry{
			Tenant:      key.Tenant,
			Incarnation: key.Incarnation,
			Block:       meta.ULID,
			Merged:      true,
			Verified:    n.now().UTC(),
		}
		if !(ship.DelayedLedger{Ledger: n.ledger, Now: n.deletionTime}).Safe(key.Tenant, key.Incarnation, old) {
			e.Fetched = true // starts the delay without counting as an upload
		}
		return n.ledger.Record(e)
	}
	return &deletedseries.Eraser{
		Config: n.deletedSeriesConfig(),
		Storage: tsdb.Eraser{
			DB:          n.TSDB,
			MarkShipped: markShipped,
			Adopted:     n.Adopted.Erase,
		},
	}
}
