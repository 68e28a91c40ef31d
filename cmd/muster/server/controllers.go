package server

import (
	"github.com/muster-metrics/muster/api/bucketwatch"
	"github.com/muster-metrics/muster/cmd/muster/server/doubledseries"
	"github.com/muster-metrics/muster/cmd/muster/server/evictmoved"
	"github.com/muster-metrics/muster/cmd/muster/server/tenantdata"
	"github.com/muster-metrics/muster/ship/cleaner"
	"github.com/muster-metrics/muster/ship/compaction"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// newControllers builds the background loops that act on control state changes.
func (n *Node) newControllers() {
	n.evictor = evictmoved.New(evictmoved.Config{
		Schedule:  n.cfg.EvictMoved,
		Store:     n.DataDir.StoreID,
		State:     n.Cluster.State,
		Announced: n.ingest.Announced,
		Replayed:  n.Ready.replayed.Load,
		Health:    n.Cluster.ReportedHealth,
		Data:      n.TSDB,
		Timing:    n.cfg.Timing,
		Log:       n.component("evictmoved"),
	})
	n.doubled = doubledseries.New(doubledseries.Config{
		State:     n.Cluster.State,
		Now:       n.Cluster.Time,
		Data:      n.TSDB,
		EndSeries: n.ingest.EndSeries,
		Timing:    n.cfg.Timing,
		Log:       n.log,
	})
	n.dropper = tenantdata.NewDropper(tenantdata.DropperConfig{
		Node:         n.cfg.Name,
		Cluster:      n.Cluster,
		Space:        n.TSDB.Space(),
		Record:       n.dropRecord,
		HasBucket:    n.Bucket != nil,
		Now:          n.now,
		DeletionTime: n.deletionTime,
		MinInterval:  n.cfg.Timing.MinInterval,
		Log:          n.component("tsdb"),
	})
	purge := cleaner.Config{
		Schedule:     n.cfg.Purge,
		Node:         n.cfg.Name,
		Cluster:      n.Cluster,
		Confirmed:    n.StateConfirmed.Load,
		DeletionTime: n.deletionTime,
		Timing:       n.cfg.Timing,
		Log:          n.component("ship"),
		Reg:          n.Reg,
	}
	if n.Bucket == nil {
		n.Cleaner = cleaner.New(purge)
		return
	}
	n.newBucketControllers(n.Bucket, purge)
}

// newBucketControllers builds the loops that own, clean, compact and check the bucket.
func (n *Node) newBucketControllers(b *Bucket, purge cleaner.Config) {
	b.claim = n.newClaim(b)
	purge.Catalogue = b.Catalogue
	purge.Rechecks = b.rechecks
	purge.Claim = b.claim
	purge.AllClusters = n.cfg.StoreGateway.AllClusters
	purge.Reports = b.members.Reports
	purge.Marker = &listing.Purger{
		Bucket:    b.objects,
		Uploads:   b.uploads,
		Inventory: b.inventory,
		Now:       n.now,
	}
	purge.ScratchDir = n.rewriteDir()
	purge.Limits = layout.RewriteLimits{SpareBytes: n.TSDB.Space().SpareForRewrite, Reclaimer: n.TSDB.Space(), HeapBytes: memory.BucketRewrite.Of(n.cfg.MemoryBudget)}
	b.compaction = n.newCompaction(b, purge.ScratchDir, purge.Limits)
	purge.MayDelete = b.compaction.MayDelete
	n.Cleaner = cleaner.New(purge)
	b.cleaner = n.Cleaner
	b.watcher = &bucketwatch.Watcher{
		Catalogue:  b.Catalogue,
		Cleaner:    n.Cleaner,
		Compaction: b.compaction,
		Claim:      b.claim,
		Rechecks:   b.rechecks,
		Health:     n.Cluster.ReportedHealth,
		History:    n.bucketReads,
		State:      n.Cluster.State,
		Timing:     n.cfg.Timing,
	}
	n.Reg.MustRegister(b.watcher)
}

func (n *Node) rewriteDir() string { return n.DataDir.Join("compaction") }

func (n *Node) newCompaction(b *Bucket, dir string, limits layout.RewriteLimits) *compaction.Worker {
	return compaction.New(compaction.Config{
		Node:          n.cfg.Name,
		Store:         b.uploads.Store,
		Dir:           dir,
		Limits:        limits,
		Cluster:       n.Cluster,
		Bucket:        b.objects,
		Catalogue:     b.Catalogue,
		Claim:         b.claim,
		Rechecks:      b.rechecks,
		ConfirmUpload: n.confirmUpload,
		Replayed:      n.Ready.replayed.Load,
		Now:           n.now,
		DeletionTime:  n.deletionTime,
		Timing:        n.cfg.Timing,
		Log:           n.component("ship"),
		Reg:           n.Reg,
	})
}
