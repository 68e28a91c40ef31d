package server

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/holdings"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// localBlock is a node's storage with one block of the day before, and a size limit that the block exceeds.
type localBlock struct {
	t       *testing.T
	db      *tsdb.DB
	key     tsdb.Key
	id      ulid.ULID
	leaving decommission.Bucket // nil without a bucket
}

func newLocalBlock(t *testing.T, entry *ship.Entry, bucket string) *localBlock {
	b := &localBlock{t: t, key: tsdb.Key{Tenant: "a", Incarnation: 1}}
	ledger, err := ship.OpenLedger(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, ledger.Close()) })
	cfg := tsdb.Config{Dir: t.TempDir(), MinFree: -1, MaxBytes: 1}
	if bucket != "none" {
		b.connect(&cfg, ledger, bucket)
	}
	b.db = tsdb.New(cfg)
	t.Cleanup(func() { require.NoError(t, b.db.Close()) })
	b.db.SetTenants([]tsdb.Settings{{Key: b.key}}, nil)
	require.NoError(t, b.db.Open(t.Context()))
	require.NoError(t, b.db.AddBlock(b.key, b.write))
	b.id = b.blocks()[0].ULID
	if entry != nil {
		entry.Tenant, entry.Incarnation, entry.Block = b.key.Tenant, b.key.Incarnation, b.id
		require.NoError(t, ledger.Record(*entry))
	}
	return b
}

// connect gives the storage a bucket in the named state.
func (b *localBlock) connect(cfg *tsdb.Config, ledger *ship.Ledger, bucket string) {
	objects := ship.Monitor(objstore.NewInMemBucket(), probePrefix+"n1")
	shipping := ship.Config{Bucket: objects, Monitor: objects, Ledger: ledger}
	if bucket == "held" { // no catalogue has been checked for losses yet
		shipping.Catalogue = func() *catalogue.Catalogue { return nil }
	}
	shipper := ship.New(shipping)
	if bucket != "doubted" {
		require.NoError(b.t, objects.Probe(b.t.Context()))
	}
	record := holdings.Open(filepath.Join(b.t.TempDir(), "holdings.json"), time.Time{}, slog.New(slog.DiscardHandler))
	node := fakeNode{shipper: shipper, suspects: bucket == "suspected"}
	inBucket := copies.New(ledger, objects, record, node, node)
	cfg.Bucket = inBucket
	b.leaving = inBucket
}

// fakeNode implements copies.Node and copies.Clock.
type fakeNode struct {
	shipper  *ship.Shipper
	suspects bool
}

func (fakeNode) State() *state.State                     { return nil }
func (n fakeNode) Shipper() *ship.Shipper                { return n.shipper }
func (n fakeNode) IsSuspected(string, int64, int64) bool { return n.suspects }
func (fakeNode) Now() time.Time                          { return time.Now() }
func (fakeNode) DeletionTime() time.Time                 { return time.Now() }

func (b *localBlock) write(dir string) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, 1<<16)
	require.NoError(b.t, err)
	defer w.Close()
	chunk, err := chunks.ChunkFromSamples(chunks.GenerateSamples(int(time.Now().Add(-24*time.Hour).UnixMilli()), 2))
	require.NoError(b.t, err)
	require.NoError(b.t, w.Add(labels.FromStrings("__name__", "up"), []chunks.Meta{chunk}))
	return w.Finish(b.t.Context())
}

func (b *localBlock) blocks() []blockdir.Block {
	blocks, err := tsdb.BlocksIn(b.db.Path(b.key))
	require.NoError(b.t, err)
	return blocks
}

func (b *localBlock) run() {
	ctx, cancel := context.WithTimeout(b.t.Context(), 3*time.Minute)
	defer cancel()
	require.NoError(b.t, b.db.Run(ctx))
}

func (b *localBlock) expires() bool {
	b.db.SetTenants([]tsdb.Settings{{Key: b.key, Retention: time.Hour}}, nil)
	b.run()
	return len(b.blocks()) == 0
}

func (b *localBlock) isDropped() bool {
	b.run() // measures the disk
	for _, drop := range b.db.Space().Plan(true) {
		_, _, err := b.db.Space().Execute(drop)
		require.NoError(b.t, err)
	}
	return len(b.blocks()) == 0
}

func (b *localBlock) isLeftToBucket() bool { return b.leaving != nil && b.leaving.HasCopy(b.key, b.id) }
