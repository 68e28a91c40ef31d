package shiptest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// Bed is a test fixture with a node's data directory and a filesystem bucket.
type Bed struct {
	Bucket  *RecordingBucket
	Root    string // root directory of the bucket
	Ledger  *ship.Ledger
	Data    string
	Sources []layout.Source
	Reg     *prometheus.Registry
	Shipper *ship.Shipper
}

// NewBed returns a Bed with an empty directory for each tenant.
func NewBed(t *testing.T, tenants ...string) *Bed {
	t.Helper()
	b := &Bed{Root: filepath.Join(t.TempDir(), "bucket"), Data: t.TempDir(), Reg: prometheus.NewRegistry()}
	inner, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+b.Root), nil, b.Reg)
	Must(t, err)
	b.Bucket = &RecordingBucket{Bucket: inner}
	for _, tenant := range tenants {
		dir := filepath.Join(b.Data, "tenants", tenant+".7")
		Must(t, os.MkdirAll(dir, 0o700))
		b.Sources = append(b.Sources, layout.Source{Tenant: tenant, Incarnation: 7, Dir: dir, Labels: ExternalLabels(tenant)})
	}
	b.Restart(t)
	return b
}

// Restart simulates a process restart by reopening the ledger and creating a new shipper.
func (b *Bed) Restart(t *testing.T) {
	t.Helper()
	if b.Ledger != nil {
		Must(t, b.Ledger.Close())
	}
	var err error
	b.Ledger, err = ship.OpenLedger(filepath.Join(b.Data, "ledger"))
	Must(t, err)
	b.Reg = prometheus.NewRegistry()
	b.Shipper = ship.New(ship.Config{Bucket: b.Bucket, Ledger: b.Ledger, Sources: func() []layout.Source { return b.Sources }, Reg: b.Reg})
}

// Sync ships all waiting blocks, and returns their number.
func (b *Bed) Sync(t *testing.T) int {
	t.Helper()
	n, err := b.Shipper.Sync(t.Context())
	Must(t, err)
	return n
}

// IsShipped reports whether the ledger has a block of the i-th tenant.
func (b *Bed) IsShipped(i int, id ulid.ULID) bool {
	return b.Ledger.Uploaded(b.Sources[i].Tenant, b.Sources[i].Incarnation, id)
}

// Upload writes a block of the i-th tenant, ships it, and returns the ID of the new block in the bucket.
func (b *Bed) Upload(t *testing.T, i int, mint int64, series int) ulid.ULID {
	t.Helper()
	before := BlocksOf(t, b.Root)
	WriteBlock(t, b.Sources[i].Dir, mint, series)
	b.Sync(t)
	added := slices.DeleteFunc(BlocksOf(t, b.Root), func(id ulid.ULID) bool { return slices.Contains(before, id) })
	if len(added) != 1 {
		t.Fatalf("%d blocks were uploaded", len(added))
	}
	return added[0]
}

// ImportTarget is the tenant "a" of the cluster "c".
var ImportTarget = layout.ImportTarget{Cluster: "c", Tenant: "a", Incarnation: 1, Labels: catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}}

// ListingHeader has the names of the ExternalLabels.
var ListingHeader = catalogue.Header{Labels: catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}}

// Monitor restarts the shipper with a MonitoredBucket, as a real node uses.
func (b *Bed) Monitor(t *testing.T, bucket objstore.Bucket) *ship.MonitoredBucket {
	t.Helper()
	b.Restart(t)
	m := ship.Monitor(bucket, "muster/probe/n1")
	b.Shipper = ship.New(ship.Config{Bucket: m, Monitor: m, Ledger: b.Ledger, Sources: func() []layout.Source { return b.Sources }})
	return m
}

// Put writes a block's meta.json to the bucket, as the Compactor or another cluster would.
func (b *Bed) Put(t *testing.T, tenant, replica string, sources ...ulid.ULID) ulid.ULID {
	t.Helper()
	id := ulid.MustNew(ulid.Now(), ulid.DefaultEntropy())
	m := layout.Meta{Thanos: layout.Thanos{Labels: map[string]string{"tenant_id": tenant, "receive_replica": replica}, Source: "compactor"}}
	if replica == "" {
		delete(m.Thanos.Labels, "receive_replica")
	}
	m.ULID, m.Version, m.Compaction.Level, m.Compaction.Sources = id, 1, 2, sources
	if len(sources) == 0 {
		m.Compaction.Level, m.Compaction.Sources = 1, []ulid.ULID{id}
	}
	text, err := m.Encode()
	Must(t, err)
	Must(t, os.MkdirAll(filepath.Join(b.Root, id.String()), 0o700))
	Must(t, os.WriteFile(filepath.Join(b.Root, id.String(), layout.MetaName), text, 0o600))
	return id
}

// Marked reports whether a block has a deletion mark.
func (b *Bed) Marked(id ulid.ULID) bool {
	_, err := os.Stat(filepath.Join(b.Root, id.String(), layout.DeletionMark))
	return err == nil
}
