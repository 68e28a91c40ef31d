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
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/ship/stall"
	"github.com/muster-metrics/muster/tsdb/memory"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// newBucketReads builds the client that reads the bucket, if the node has a bucket or Store Gateways.
func (n *Node) newBucketReads() (err error) {
	cfg := n.cfg.StoreGateway
	component := "gateway"
	hasGateways := len(cfg.Shards) > 0
	if n.Bucket == nil && !hasGateways {
		return nil
	}
	if b := n.Bucket; b != nil {
		b.rechecks = n.newRechecks(b)
		cfg.Rechecks = b.rechecks
		cfg.Catalogue = b.Catalogue
		cfg.Holdings = b.holdings
		if !hasGateways {
			b.cache = n.newBucketCache(b)
			cfg.Cache = b.cache.Cache
			cfg.Timeout = bucket.RequestTimeout
			component = "api"
		}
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

// bucketCache is the cache through which queries read the bucket without Store Gateways.
type bucketCache struct {
	*reader.Cache
	source       *stall.Bucket
	catalogue    *catalogue.Cache
	missingBytes func() int64 // disk space that the TSDBs need
	interval     time.Duration
}

func (n *Node) newBucketCache(b *Bucket) *bucketCache {
	source := stall.New(b.objects.Unmonitored(), n.cfg.Timing)
	return &bucketCache{
		Cache:        n.newBlockReader(source, n.Reg),
		source:       source,
		catalogue:    b.Catalogue,
		missingBytes: n.TSDB.Space().Missing,
		interval:     n.cfg.Timing.Interval(2 * time.Second),
	}
}

// run evicts the blocks that are no longer live, and yields disk space that the TSDBs need, until ctx is canceled.
func (c *bucketCache) run(ctx context.Context) error {
	timing.Every(ctx, c.interval, func() {
		if c.Bytes() > 0 {
			c.Retain(c.catalogue.Latest())
			c.Shrink(c.missingBytes())
		}
	})
	return nil
}

func (c *bucketCache) close() {
	c.Close()
	c.source.Stop()
}

func (n *Node) newRechecks(b *Bucket) *recheck.Checker {
	return recheck.New(recheck.Config{
		// No query waits for this reader, and it keeps no files between two calls.
		Verify:      n.newBlockReader(b.objects.Unmonitored(), nil).Verify,
		CheckBucket: func(ctx context.Context) error { return listing.CheckReads(ctx, b.objects) },
		Catalogue:   b.Catalogue.Latest,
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
			Heap:  memory.BucketIndexes.Of(cmp.Or(n.cfg.MemoryBudget, math.MaxInt64)),
			Files: min(maxFiles, cmp.Or(n.processLimits.Usage().MaxDescriptors/8, maxFiles)),
		},
	})
}

// temporaryBytes implements tsdb.Config.TemporaryBytes.
func (n *Node) temporaryBytes() int64 {
	if n.Bucket == nil || n.Bucket.cache == nil {
		return n.readMemory.Spilled()
	}
	return n.readMemory.Spilled() + n.Bucket.cache.Bytes()
}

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
