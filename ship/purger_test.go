package ship

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// purging returns a fixture whose shipper records its uploads, and a Purger for its bucket.
func purging(t *testing.T) (*bed, *Purger) {
	t.Helper()
	b := newBed(t, "a", "b")
	b.shipper.cfg.Uploads = &Uploads{Bucket: b.bucket, Cluster: func() string { return "c1" }, Store: "s1"}
	return b, &Purger{Bucket: b.bucket, Uploads: b.shipper.cfg.Uploads, Inventory: &Inventory{Bucket: b.bucket, Header: listingHeader}}
}

// put writes a block's meta.json to the bucket, as the Compactor or another cluster would.
func (b *bed) put(t *testing.T, tenant, replica string, sources ...ulid.ULID) ulid.ULID {
	t.Helper()
	id := ulid.MustNew(ulid.Now(), ulid.DefaultEntropy())
	m := Meta{Thanos: Thanos{Labels: map[string]string{"tenant_id": tenant, "receive_replica": replica}, Source: "compactor"}}
	if replica == "" {
		delete(m.Thanos.Labels, "receive_replica")
	}
	m.ULID, m.Version, m.Compaction.Level, m.Compaction.Sources = id, 1, 2, sources
	if len(sources) == 0 {
		m.Compaction.Level, m.Compaction.Sources = 1, []ulid.ULID{id}
	}
	text, err := m.encode()
	must(t, err)
	must(t, os.MkdirAll(filepath.Join(b.root, id.String()), 0o700))
	must(t, os.WriteFile(filepath.Join(b.root, id.String(), metaName), text, 0o600))
	return id
}

// run lists the bucket and marks the selected blocks for deletion.
func (p *Purger) run(t *testing.T, of Purge, progress func(Purged)) (Purged, error) {
	t.Helper()
	must(t, p.Inventory.List(t.Context()))
	return p.Mark(t.Context(), of, progress)
}

func (b *bed) marked(id ulid.ULID) bool {
	_, err := os.Stat(filepath.Join(b.root, id.String(), deletionMark))
	return err == nil
}

// Deleting a tenant marks for deletion the blocks that this cluster uploaded and the blocks
// compacted only from them. A matching replica label alone is not enough.
func TestOnlyBlocksOfThisClusterAreMarked(t *testing.T) {
	testkit.Long(t)
	b, p := purging(t)
	first, second := b.upload(t, 0, 0, 1), b.upload(t, 0, 2*hour, 1)
	neighbour := b.upload(t, 1, 0, 1)
	// Create a new tenant with the same name as the deleted tenant.
	b.sources[0].Incarnation, b.sources[0].Dir = 9, filepath.Join(b.data, "tenants", "a.9")
	must(t, os.MkdirAll(b.sources[0].Dir, 0o700))
	living := b.upload(t, 0, 4*hour, 1)
	stranger := b.put(t, "a", "n1")
	ours := map[ulid.ULID]bool{
		first: true, second: true, b.put(t, "a", "n1", first, second): true, b.put(t, "a", "", first): true,
		neighbour: false, living: false, stranger: false, b.put(t, "a", "n1", first, living): false, b.put(t, "a", "", first, stranger): false,
	}
	broken := b.put(t, "a", "n1")
	must(t, os.WriteFile(filepath.Join(b.root, broken.String(), metaName), []byte(`{"ulid":`), 0o600))
	now := time.Unix(1_800_000_000, 0)
	p.Now = func() time.Time { return now }
	got, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	for id, want := range ours {
		if b.marked(id) != want {
			t.Errorf("block %s marked: %v, want %v", id, b.marked(id), want)
		}
	}
	if got.Marked != 4 || got.New != 4 || got.Others["n1"] != 2 || got.Others[""] != 1 {
		t.Errorf("it says %+v", got)
	}
	var mark struct {
		ID      ulid.ULID `json:"id"`
		Version int       `json:"version"`
		Details string    `json:"details"`
		Time    int64     `json:"deletion_time"`
	}
	text, err := os.ReadFile(filepath.Join(b.root, first.String(), deletionMark))
	must(t, err)
	must(t, json.Unmarshal(text, &mark))
	if mark.ID != first || mark.Version != 1 || mark.Details == "" || mark.Time != now.Unix() {
		t.Errorf("mark %s", text)
	}

	// A second purge writes no deletion mark twice. Because the operator declares that replica
	// label n1 belongs to this cluster, it also marks the n1 block that has no upload record, but
	// never a block with data of the newer tenant of the same name.
	got, err = p.run(t, Purge{Tenant: "a", Through: 7, Replicas: []string{"n1"}}, nil)
	must(t, err)
	if got.Marked != 5 || got.New != 1 || !b.marked(stranger) || b.marked(living) {
		t.Errorf("with the replica named: %+v", got)
	}
}

// Writing deletion marks is interrupted by a bucket error at each write in turn, and must be
// resumable.
func TestAnInterruptedPurgeContinues(t *testing.T) {
	testkit.Long(t)
	b, p := purging(t)
	for i := range int64(3) {
		writeBlock(t, b.sources[0].Dir, i*2*hour, 1)
	}
	b.sync(t)
	away := errors.New("the bucket is away")
	for _, failing := range []string{"list", noCompactMark, deletionMark} {
		b.bucket.refuse = func(op, name string) error {
			if strings.HasSuffix(name, failing) && op == "upload" || failing == "list" {
				return away
			}
			return nil
		}
		if _, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil); !errors.Is(err, away) {
			t.Errorf("%s fails: %v", failing, err)
		}
	}
	b.bucket.refuse = nil
	// Another node, which has not listed the bucket yet, continues marking the tenant's blocks for
	// deletion.
	p = &Purger{Bucket: b.bucket, Uploads: p.Uploads, Inventory: &Inventory{Bucket: b.bucket, Header: listingHeader}}
	got, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	if got.Marked != 3 || got.New != 3 {
		t.Errorf("it says %+v", got)
	}
	must(t, p.Uploads.Forget(t.Context(), "a", 7))
	if known, err := p.Uploads.of(t.Context(), "a", 7); err != nil || len(known.ended) > 0 {
		t.Errorf("%v is recorded still: %v", known.ended, err)
	}
}

// A block's upload was recorded before its tenant was deleted, but the block is not yet in the
// bucket when the bucket is listed. It must still get a deletion mark.
func TestAnUploadThatEndsAfterThePurgeIsMarked(t *testing.T) {
	b, p := purging(t)
	writeBlock(t, b.sources[0].Dir, 0, 1)
	b.bucket.refuse = func(op, name string) error {
		if op == "upload" && !strings.HasPrefix(name, uploadsPrefix) {
			return errors.New("slow")
		}
		return nil
	}
	_, err := b.shipper.Sync(t.Context())
	if err == nil {
		t.Fatal("it was uploaded")
	}
	b.bucket.refuse = nil
	_, err = p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	b.sync(t)
	if !b.marked(blockdir.IDOf(onlyBlock(t, b.root))) {
		t.Error("the block came without a mark")
	}
}

// A block is uploaded after the purge of a deleted tenant has listed the bucket, but before it
// reads the upload records. The block must still get a deletion mark.
func TestAnUploadThatEndsDuringThePurgeIsMarked(t *testing.T) {
	b, p := purging(t)
	must(t, p.Inventory.List(t.Context()))
	late := b.upload(t, 0, 0, 1)
	_, err := p.Mark(t.Context(), Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	if !b.marked(late) {
		t.Error("the block is in the bucket without a mark")
	}
}

// An older release recorded its uploads only in the local ledger. The first scan of a newer release
// also records them in the bucket.
func TestUploadsOfAnOlderReleaseAreRecorded(t *testing.T) {
	b, p := purging(t)
	old := writeBlock(t, b.sources[0].Dir, 0, 1)
	local, err := blockdir.Read(filepath.Join(b.sources[0].Dir, old.String()), old)
	must(t, err)
	m, err := metaOf(local, old, external("a"), time.Now())
	must(t, err)
	_, err = upload(t.Context(), b.bucket, filesIn(local.Dir), m, func(*Meta) error { return nil })
	must(t, err)
	must(t, b.ledger.Record(Entry{Tenant: "a", Incarnation: 7, Block: old, Uploaded: time.Now(), Verified: time.Now()}))
	b.sync(t)
	got, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	if !b.marked(old) || len(got.Others) > 0 {
		t.Errorf("it says %+v", got)
	}
	before := b.bucket.count(".json")
	b.sync(t)
	if n := b.bucket.count(".json"); n != before {
		t.Errorf("%d objects are written where nothing is new", n-before)
	}
}

// If recording a tenant's uploads in the bucket fails, it must be retried, even though a tenant
// whose blocks are all uploaded is normally not rescanned until it has new blocks.
func TestUploadsAreRecordedUntilItSucceeds(t *testing.T) {
	b, p := purging(t)
	dir := b.sources[0].Dir
	writeBlock(t, dir, 0, 1)
	away := errors.New("the bucket is away")
	b.bucket.refuse = func(op, name string) error {
		if op == "upload" && strings.HasPrefix(name, uploadsPrefix) {
			return away
		}
		return nil
	}
	for range 3 {
		old := time.Now().Add(-time.Hour)
		must(t, os.Chtimes(dir, old, old))
		if _, err := b.shipper.Sync(t.Context()); !errors.Is(err, away) {
			t.Fatalf("error %v", err)
		}
	}
	b.bucket.refuse = nil
	b.sync(t)
	if known, err := p.Uploads.of(t.Context(), "a", 7); err != nil || !known.ended[blockdir.IDOf(onlyBlock(t, b.root))] {
		t.Fatalf("recorded are %v (%v)", known.ended, err)
	}
}

// Purging a deleted tenant's blocks by replica label must spare a new tenant of the same name,
// whose blocks have the same labels and may have no upload record yet.
func TestANamedReplicaIsPurgedOnlyForTheDeletedTenant(t *testing.T) {
	b, p := purging(t)
	before := b.put(t, "a", "n1")
	deleted := time.UnixMilli(int64(before.Time()) + 1)
	for !time.Now().After(deleted.Add(time.Millisecond)) {
		runtime.Gosched()
	}
	living := b.put(t, "a", "n1")
	merged := b.put(t, "a", "n1", before)
	got, err := p.run(t, Purge{Tenant: "a", Through: 7, Replicas: []string{"n1"}, Since: deleted}, nil)
	must(t, err)
	if !b.marked(before) || !b.marked(merged) || b.marked(living) || got.Others["n1"] != 1 {
		t.Errorf("marked: the old block %v, merged later %v, the new tenant's %v; %+v", b.marked(before), b.marked(merged), b.marked(living), got)
	}
}

// The Compactor has merged and deleted one block of a deleted tenant, and deletes another while
// deletion marks are being written. Neither may get a mark, which would stay in the bucket forever.
func TestNoMarksAreLeftOfBlocksThatAreGone(t *testing.T) {
	b, p := purging(t)
	merged, going := b.upload(t, 0, 0, 1), b.upload(t, 0, 2*hour, 1)
	left := b.put(t, "a", "n1", merged)
	must(t, os.RemoveAll(filepath.Join(b.root, merged.String())))
	b.bucket.refuse = func(op, name string) error {
		if op == "exists" && strings.HasPrefix(name, going.String()) {
			return os.RemoveAll(filepath.Join(b.root, going.String()))
		}
		return nil
	}
	got, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	if got.Marked != 1 || !b.marked(left) {
		t.Errorf("it says %+v; the merged block is marked: %v", got, b.marked(left))
	}
	for _, id := range []ulid.ULID{merged, going} {
		if _, err := os.Stat(filepath.Join(b.root, id.String())); !os.IsNotExist(err) {
			t.Errorf("block %s was gone and has a folder again: %v", id, err)
		}
	}
}
