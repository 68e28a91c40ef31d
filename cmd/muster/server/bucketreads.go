package server

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/ship/stall"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// newBucketReads builds the client that reads the bucket, if the node has a bucket or Store Gateways.
func (n *Node) newBucketReads() (err error) {
	cfg := n.cfg.StoreGateway
	if n.bucket != nil {
		n.newRechecks()
		cfg.Rechecks = n.rechecks
	}
	component := "gateway"
	if len(cfg.Shards) == 0 {
		if n.bucket == nil {
			return nil
		}
		n.newBucketCache()
		cfg.Cache = n.bucketCache
		cfg.Timeout = bucket.RequestTimeout
		component = "api"
	}
	cfg.Catalogue = n.Catalogue
	if n.holdings != nil {
		cfg.Holdings = n.holdings
	}
	cfg.Busy = func() bool { return n.prom.HasQueue() || n.ruleGate.Waiting() > 0 || n.slowRuleGate.Waiting() > 0 }
	cfg.Timing = n.cfg.Timing
	cfg.Log = n.component(component)
	cfg.Reg = n.Reg
	n.bucketReads, err = history.New(cfg)
	return err
}

// defaultCacheBytes is the size of the bucket cache on a disk of at least ten times that size.
const defaultCacheBytes = 10 << 30

func (n *Node) newBucketCache() {
	n.stallGuard = stall.New(n.bucket.Unmonitored(), n.cfg.Timing)
	n.bucketCache = n.newBlockReader(n.stallGuard, n.Reg)
}

func (n *Node) newRechecks() {
	n.rechecks = recheck.New(recheck.Config{
		// No query waits for this reader, and it keeps no files between two calls.
		Verify:      n.newBlockReader(n.bucket.Unmonitored(), nil).Verify,
		CheckBucket: func(ctx context.Context) error { return ship.CheckReads(ctx, n.bucket) },
		Catalogue:   n.Catalogue.Latest,
		Timing:      n.cfg.Timing,
		Log:         n.component("ship"),
	})
}

func (n *Node) newBlockReader(from objstore.Bucket, reg prometheus.Registerer) *reader.Cache {
	const maxFiles = 8192 // an eighth of Linux' default limit on memory maps
	return reader.New(reader.Config{
		Bucket:   from,
		Dir:      n.cfg.DataDir,
		HasSpace: n.TSDB.Space().FitsTemporary,
		Reg:      reg,
		Limits: reader.Usage{
			Disk:  cmp.Or(n.cfg.BucketCacheBytes, min(defaultCacheBytes, oslimit.DiskBytes(n.cfg.DataDir)/10)),
			Heap:  cmp.Or(n.cfg.MemoryBudget, math.MaxInt64) / 16,
			Files: min(maxFiles, cmp.Or(n.processLimits.Usage().MaxDescriptors/8, maxFiles)),
		},
	})
}

// trimBucketCache evicts the blocks that are no longer live, and yields disk space that the TSDBs need, until ctx is
// canceled.
func (n *Node) trimBucketCache(ctx context.Context) error {
	timing.Every(ctx, n.cfg.Timing.Interval(2*time.Second), func() {
		if n.bucketCache.Bytes() > 0 {
			n.bucketCache.Retain(n.Catalogue.Latest())
			n.bucketCache.Shrink(n.TSDB.Space().Missing())
		}
	})
	return nil
}

// temporaryBytes implements tsdb.Config.TemporaryBytes.
func (n *Node) temporaryBytes() int64 { return n.readMemory.Spilled() + n.bucketCache.Bytes() }

// reportGateways adds the status of each Store Gateway to a heartbeat.
func (r *localReport) reportGateways(out *clusterpb.Report) {
	if r.bucketReads == nil {
		return
	}
	for _, s := range r.bucketReads.Statuses() {
		g := &clusterpb.StoreGateway{Address: s.Address, Replaced: s.Replaced}
		if s.Err != nil {
			g.Error, g.FailingMs = reports.Excerpt(s.Err), time.Since(s.Since).Milliseconds()
		}
		out.StoreGateways = append(out.StoreGateways, g)
	}
}
