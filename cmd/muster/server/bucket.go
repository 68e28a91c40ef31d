package server

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"

	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/api/bucketwatch"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/cleaner"
	"github.com/muster-metrics/muster/ship/compaction"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/holdings"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/peers"
	"github.com/muster-metrics/muster/ship/recheck"
)

// Bucket owns the components that exist only on a node with a bucket. New builds them in stages, because they depend on
// the node's other components. The exported fields let cluster tests inspect running nodes.
type Bucket struct {
	// newBucket builds these components.
	objects  *ship.MonitoredBucket
	holdings *holdings.Record
	copies   *copies.Copies

	// newUploads builds these components.
	uploads   *layout.Uploads
	members   *peers.Members // connects the Shipper to the other members' shippers
	Shipper   *ship.Shipper
	inventory *listing.Inventory
	Catalogue *catalogue.Cache

	// newBucketReads builds these components.
	rechecks *recheck.Checker
	cache    *bucketCache // nil with Store Gateways

	// newBucketControllers builds these components.
	claim      *claim.Keeper
	compaction *compaction.Worker
	watcher    *bucketwatch.Watcher
	cleaner    *cleaner.Cleaner // also runs without a bucket, so the node owns it

	exchange *holdings.Exchange // built by newQueries

	onFirstFailure func(error) // called if the bucket fails its check at startup
}

// newBucket opens the ledger of uploads and, if the node has a bucket, its client.
func (n *Node) newBucket() (err error) {
	if n.ledger, err = ship.OpenLedger(n.DataDir.Join("ledger")); err != nil {
		return err
	}
	if len(n.cfg.Bucket) == 0 {
		return nil
	}
	objects, err := n.openBucket()
	if err != nil {
		return fmt.Errorf("%s: %w", cmp.Or(n.cfg.BucketSource, "bucket"), usertext.ExplainConfig(n.cfg.Bucket, err))
	}
	b := &Bucket{
		objects:        objects,
		holdings:       holdings.Open(n.DataDir.Join("holdings.json"), n.ledger.LastUpload(), n.component("ship")),
		onFirstFailure: n.warnBucketFails,
	}
	b.copies = copies.New(n.ledger, objects, b.holdings, copiesNode{n}, copiesNode{n})
	n.Bucket = b
	objects.Guard = func(ctx context.Context, name string, deletes bool) error { return b.claim.Guard(ctx, name, deletes) }
	return nil
}

// newUploads builds the components that upload and list the bucket's blocks.
func (n *Node) newUploads() error {
	b := n.Bucket
	if b == nil {
		return nil
	}
	b.members = &peers.Members{}
	b.uploads = &layout.Uploads{
		Bucket:   b.objects,
		Store:    hex.EncodeToString(n.DataDir.StoreID[:]),
		Cluster:  func() string { return n.Cluster.State().Cluster().GetId() },
		Instance: func() int64 { return b.claim.Instance() },
	}
	b.Shipper = n.newShipper(b)
	b.inventory = &listing.Inventory{Bucket: b.objects, Monitor: b.objects, Uploads: b.uploads}
	b.Catalogue = n.newCatalogue(b)
	b.Catalogue.Open()
	return nil
}

func (n *Node) openBucket() (*ship.MonitoredBucket, error) {
	conf, err := usertext.YAML(n.cfg.Bucket, bucket.EmptyConfig(n.cfg.Bucket))
	if err != nil {
		return nil, err
	}
	opened, err := bucket.Open(conf, n.component("ship"), n.Reg)
	if err != nil {
		return nil, err
	}
	monitored := ship.Monitor(opened, fmt.Sprintf("%s%x", probePrefix, n.DataDir.StoreID))
	if n.cfg.WrapBucket != nil {
		monitored.Bucket = n.cfg.WrapBucket(monitored.Bucket)
	}
	return monitored, nil
}

func (n *Node) newShipper(b *Bucket) *ship.Shipper {
	return ship.New(ship.Config{
		Node:          n.cfg.Name,
		Members:       b.members,
		Impaired:      n.Cluster.IsWithdrawn,
		CheckSpace:    n.checkMergeSpace,
		BlockDuration: n.cfg.BlockDuration,
		Bucket:        b.objects,
		Monitor:       b.objects,
		Ledger:        n.ledger,
		Uploads:       b.uploads,
		Sources:       n.shippedTenants,
		Confirm:       n.confirmUpload,
		Check:         blockCheck(n.TSDB),
		AwaitsCut:     n.TSDB.Usage().AwaitsCut,
		NewID:         b.holdings.NewID,
		Catalogue:     n.catalogueForShipper,
		Lacks:         b.lacksSamplesOf,
		Erased:        n.TSDB.ErasedCounts,
		Claim:         func() error { return b.claim.Refusal(claim.Upload) },
		Damaged:       func() map[ulid.ULID]string { return b.watcher.Damaged() },
		Deletions:     n.deletions,
		Now:           n.now,
		Every:         n.cfg.Timing.Interval(ship.Every(n.cfg.BlockDuration)),
		Log:           n.component("ship"),
		Reg:           n.Reg,
	})
}

// Run runs the bucket's components until ctx is canceled or a component fails.
func (b *Bucket) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		b.objects.Run(ctx, b.onFirstFailure)
		return nil
	})
	components := []func(context.Context) error{
		b.claim.Run,
		b.Shipper.Run,
		b.Catalogue.Run,
		b.watcher.Run,
		b.compaction.Run,
		b.cleaner.RunSweeps,
		b.rechecks.Run,
		b.exchange.Run,
	}
	if b.cache != nil {
		components = append(components, b.cache.run)
	}
	for _, run := range components {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}

// stopReads ends the queries' reads from the bucket. It precedes Close, because the node's storage waits for queries.
func (b *Bucket) stopReads() {
	if b.cache != nil {
		b.cache.close()
	}
}

// Close closes the bucket's client.
func (b *Bucket) Close() error { return b.objects.Close() }
