package listing_test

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
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Deleting a tenant marks for deletion the blocks that this cluster uploaded and the blocks
// compacted only from them. A matching replica label alone is not enough.
func TestOnlyBlocksOfThisClusterAreMarked(t *testing.T) {
	testkit.Long(t)
	b, p := jobtest.Purging(t)
	first, second := b.Upload(t, 0, 0, 1), b.Upload(t, 0, 2*shiptest.Hour, 1)
	neighbour := b.Upload(t, 1, 0, 1)
	// Create a new tenant with the same name as the deleted tenant.
	b.Sources[0].Incarnation, b.Sources[0].Dir = 9, filepath.Join(b.Data, "tenants", "a.9")
	shiptest.Must(t, os.MkdirAll(b.Sources[0].Dir, 0o700))
	living := b.Upload(t, 0, 4*shiptest.Hour, 1)
	stranger := b.Put(t, "a", "n1")
	ours := map[ulid.ULID]bool{
		first: true, second: true, b.Put(t, "a", "n1", first, second): true, b.Put(t, "a", "", first): true,
		neighbour: false, living: false, stranger: false, b.Put(t, "a", "n1", first, living): false, b.Put(t, "a", "", first, stranger): false,
	}
	broken := b.Put(t, "a", "n1")
	shiptest.Must(t, os.WriteFile(filepath.Join(b.Root, broken.String(), layout.MetaName), []byte(`{"ulid":`), 0o600))
	now := time.Unix(1_800_000_000, 0)
	p.Now = func() time.Time { return now }
	got, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	for id, want := range ours {
		if b.Marked(id) != want {
			t.Errorf("block %s marked: %v, want %v", id, b.Marked(id), want)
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
	text, err := os.ReadFile(filepath.Join(b.Root, first.String(), layout.DeletionMark))
	shiptest.Must(t, err)
	shiptest.Must(t, json.Unmarshal(text, &mark))
	if mark.ID != first || mark.Version != 1 || mark.Details == "" || mark.Time != now.Unix() {
		t.Errorf("mark %s", text)
	}

	// A second purge writes no deletion mark twice. Because the operator declares that replica
	// label n1 belongs to this cluster, it also marks the n1 block that has no upload record, but
	// never a block with data of the newer tenant of the same name.
	got, err = jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7, Replicas: []string{"n1"}}, nil)
	shiptest.Must(t, err)
	if got.Marked != 5 || got.New != 1 || !b.Marked(stranger) || b.Marked(living) {
		t.Errorf("with the replica named: %+v", got)
	}
}

// Writing deletion marks is interrupted by a bucket error at each write in turn, and must be
// resumable.
func TestAnInterruptedPurgeContinues(t *testing.T) {
	testkit.Long(t)
	b, p := jobtest.Purging(t)
	for i := range int64(3) {
		shiptest.WriteBlock(t, b.Sources[0].Dir, i*2*shiptest.Hour, 1)
	}
	b.Sync(t)
	away := errors.New("the bucket is away")
	for _, failing := range []string{"list", layout.NoCompactMark, layout.DeletionMark} {
		b.Bucket.Refuse = func(op, name string) error {
			if strings.HasSuffix(name, failing) && op == "upload" || failing == "list" {
				return away
			}
			return nil
		}
		if _, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil); !errors.Is(err, away) {
			t.Errorf("%s fails: %v", failing, err)
		}
	}
	b.Bucket.Refuse = nil
	// Another node, which has not listed the bucket yet, continues marking the tenant's blocks for
	// deletion.
	p = &listing.Purger{Bucket: b.Bucket, Uploads: p.Uploads, Inventory: &listing.Inventory{Bucket: b.Bucket, Header: shiptest.ListingHeader}}
	got, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	if got.Marked != 3 || got.New != 3 {
		t.Errorf("it says %+v", got)
	}
	shiptest.Must(t, p.Uploads.Forget(t.Context(), "a", 7))
	if known, err := p.Uploads.Of(t.Context(), "a", 7); err != nil || len(known.Ended) > 0 {
		t.Errorf("%v is recorded still: %v", known.Ended, err)
	}
}

// A block's upload was recorded before its tenant was deleted, but the block is not yet in the
// bucket when the bucket is listed. It must still get a deletion mark.
func TestAnUploadThatEndsAfterThePurgeIsMarked(t *testing.T) {
	b, p := jobtest.Purging(t)
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && !strings.HasPrefix(name, layout.UploadsPrefix) {
			return errors.New("slow")
		}
		return nil
	}
	_, err := b.Shipper.Sync(t.Context())
	if err == nil {
		t.Fatal("it was uploaded")
	}
	b.Bucket.Refuse = nil
	_, err = jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	b.Sync(t)
	if !b.Marked(blockdir.IDOf(shiptest.OnlyBlock(t, b.Root))) {
		t.Error("the block came without a mark")
	}
}

// A block is uploaded after the purge of a deleted tenant has listed the bucket, but before it
// reads the upload records. The block must still get a deletion mark.
func TestAnUploadThatEndsDuringThePurgeIsMarked(t *testing.T) {
	b, p := jobtest.Purging(t)
	shiptest.Must(t, p.Inventory.List(t.Context()))
	late := b.Upload(t, 0, 0, 1)
	_, err := p.Mark(t.Context(), listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	if !b.Marked(late) {
		t.Error("the block is in the bucket without a mark")
	}
}

// An older release recorded its uploads only in the local ledger. The first scan of a newer release
// also records them in the bucket.
func TestUploadsOfAnOlderReleaseAreRecorded(t *testing.T) {
	b, p := jobtest.Purging(t)
	old := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	local, err := blockdir.Read(filepath.Join(b.Sources[0].Dir, old.String()), old)
	shiptest.Must(t, err)
	m, err := layout.MetaOf(local, old, shiptest.ExternalLabels("a"), time.Now())
	shiptest.Must(t, err)
	_, err = layout.Upload(t.Context(), b.Bucket, layout.FilesIn(local.Dir), m, func(*layout.Meta) error { return nil })
	shiptest.Must(t, err)
	shiptest.Must(t, b.Ledger.Record(ship.Entry{Tenant: "a", Incarnation: 7, Block: old, Uploaded: time.Now(), Verified: time.Now()}))
	b.Sync(t)
	got, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	if !b.Marked(old) || len(got.Others) > 0 {
		t.Errorf("it says %+v", got)
	}
	before := b.Bucket.Count(".json")
	b.Sync(t)
	if n := b.Bucket.Count(".json"); n != before {
		t.Errorf("%d objects are written where nothing is new", n-before)
	}
}

// If recording a tenant's uploads in the bucket fails, it must be retried, even though a tenant
// whose blocks are all uploaded is normally not rescanned until it has new blocks.
func TestUploadsAreRecordedUntilItSucceeds(t *testing.T) {
	b, p := jobtest.Purging(t)
	dir := b.Sources[0].Dir
	shiptest.WriteBlock(t, dir, 0, 1)
	away := errors.New("the bucket is away")
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && strings.HasPrefix(name, layout.UploadsPrefix) {
			return away
		}
		return nil
	}
	for range 3 {
		old := time.Now().Add(-time.Hour)
		shiptest.Must(t, os.Chtimes(dir, old, old))
		if _, err := b.Shipper.Sync(t.Context()); !errors.Is(err, away) {
			t.Fatalf("error %v", err)
		}
	}
	b.Bucket.Refuse = nil
	b.Sync(t)
	if known, err := p.Uploads.Of(t.Context(), "a", 7); err != nil || !known.Ended[blockdir.IDOf(shiptest.OnlyBlock(t, b.Root))] {
		t.Fatalf("recorded are %v (%v)", known.Ended, err)
	}
}

// Purging a deleted tenant's blocks by replica label must spare a new tenant of the same name,
// whose blocks have the same labels and may have no upload record yet.
func TestANamedReplicaIsPurgedOnlyForTheDeletedTenant(t *testing.T) {
	b, p := jobtest.Purging(t)
	before := b.Put(t, "a", "n1")
	deleted := time.UnixMilli(int64(before.Time()) + 1)
	for !time.Now().After(deleted.Add(time.Millisecond)) {
		runtime.Gosched()
	}
	living := b.Put(t, "a", "n1")
	merged := b.Put(t, "a", "n1", before)
	got, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7, Replicas: []string{"n1"}, Since: deleted}, nil)
	shiptest.Must(t, err)
	if !b.Marked(before) || !b.Marked(merged) || b.Marked(living) || got.Others["n1"] != 1 {
		t.Errorf("marked: the old block %v, merged later %v, the new tenant's %v; %+v", b.Marked(before), b.Marked(merged), b.Marked(living), got)
	}
}

// The Compactor has merged and deleted one block of a deleted tenant, and deletes another while
// deletion marks are being written. Neither may get a mark, which would stay in the bucket forever.
func TestNoMarksAreLeftOfBlocksThatAreGone(t *testing.T) {
	b, p := jobtest.Purging(t)
	merged, going := b.Upload(t, 0, 0, 1), b.Upload(t, 0, 2*shiptest.Hour, 1)
	left := b.Put(t, "a", "n1", merged)
	shiptest.Must(t, os.RemoveAll(filepath.Join(b.Root, merged.String())))
	b.Bucket.Refuse = func(op, name string) error {
		if op == "exists" && strings.HasPrefix(name, going.String()) {
			return os.RemoveAll(filepath.Join(b.Root, going.String()))
		}
		return nil
	}
	got, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	shiptest.Must(t, err)
	if got.Marked != 1 || !b.Marked(left) {
		t.Errorf("it says %+v; the merged block is marked: %v", got, b.Marked(left))
	}
	for _, id := range []ulid.ULID{merged, going} {
		if _, err := os.Stat(filepath.Join(b.Root, id.String())); !os.IsNotExist(err) {
			t.Errorf("block %s was gone and has a folder again: %v", id, err)
		}
	}
}
