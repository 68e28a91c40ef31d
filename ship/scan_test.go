package ship_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
)

// archiveBlock moves a block into the tenant's archive directory.
func archiveBlock(t *testing.T, src layout.Source, id ulid.ULID) {
	t.Helper()
	shiptest.Must(t, os.MkdirAll(archiveOf(src), 0o700))
	shiptest.Must(t, os.Rename(filepath.Join(src.Dir, id.String()), filepath.Join(archiveOf(src), id.String()+".0.7200000")))
}

func archiveOf(src layout.Source) string { return filepath.Join(src.Dir, tsdb.ArchiveName) }

func TestArchivedBlocksAreShippedOnce(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src := b.Sources[0]
	first, second := shiptest.WriteBlock(t, src.Dir, 0, 3), shiptest.WriteBlock(t, src.Dir, 2*shiptest.Hour, 3)
	archiveBlock(t, src, first)
	if n := b.Sync(t); n != 2 || !b.IsShipped(0, first) || !b.IsShipped(0, second) {
		t.Fatalf("%d uploaded, safe %v and %v", n, b.IsShipped(0, first), b.IsShipped(0, second))
	}
	shiptest.Must(t, os.Rename(filepath.Join(src.Dir, second.String()), filepath.Join(archiveOf(src), second.String()+".7200000.14400000")))
	if n := b.Sync(t); n != 0 || b.Ledger.Len() != 2 {
		t.Fatalf("%d uploaded again, the ledger knows %d", n, b.Ledger.Len())
	}
	if n := shiptest.SamplesIn(t, b.Root); n != 6*shiptest.Samples {
		t.Errorf("%d samples in the bucket", n)
	}
	shiptest.Must(t, os.RemoveAll(archiveOf(src)))
	b.Sync(t)
	if b.Ledger.Len() != 0 {
		t.Errorf("the ledger knows %d blocks that are gone", b.Ledger.Len())
	}
}

// A directory whose blocks are all uploaded is not reread until it changes. A new block is still
// found.
func TestShippedDirectoriesAreReadAgainWhenTheyChange(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src := b.Sources[0]
	age := func() { // backdate the directory's modification time
		old := time.Now().Add(-time.Hour)
		shiptest.Must(t, os.Chtimes(src.Dir, old, old))
	}
	first := shiptest.WriteBlock(t, src.Dir, 0, 3)
	age()
	b.Sync(t)
	b.Sync(t)
	if b.Shipper.States()[src.Key()].Listed() == (ship.Changes{}) || !b.IsShipped(0, first) {
		t.Fatal("everything is shipped, and the directory is still read")
	}
	if n := b.Sync(t); n != 0 || b.Ledger.Len() != 1 {
		t.Fatalf("%d uploaded, the ledger knows %d", n, b.Ledger.Len())
	}
	second := shiptest.WriteBlock(t, src.Dir, 2*shiptest.Hour, 3)
	if n := b.Sync(t); n != 1 || !b.IsShipped(0, second) {
		t.Fatalf("%d uploaded of a new block", n)
	}
}

// The archive directory was last modified while the clock was ahead. Blocks created after the clock
// is corrected are still found.
func TestBlocksAreFoundAfterTheClockWasAhead(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src := b.Sources[0]
	changed := func(dir string, ago time.Duration) {
		at := time.Now().Add(-ago)
		shiptest.Must(t, os.Chtimes(dir, at, at))
	}
	archiveBlock(t, src, shiptest.WriteBlock(t, src.Dir, 0, 3))
	changed(src.Dir, time.Hour)
	changed(archiveOf(src), time.Minute)
	b.Sync(t)
	b.Sync(t)
	id := shiptest.WriteBlock(t, src.Dir, 2*shiptest.Hour, 3)
	changed(src.Dir, time.Hour/2)
	if n := b.Sync(t); n != 1 || !b.IsShipped(0, id) {
		t.Fatalf("%d uploaded of a new block", n)
	}
}

// Uploaded blocks stay on disk for an hour, so that the Store Gateway can discover them in the
// bucket first.
func TestBlocksStayForAnHour(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 3)
	b.Sync(t)
	for range 2 { // check before and after a restart
		for after, want := range map[time.Duration]bool{0: false, 59 * time.Minute: false, 61 * time.Minute: true} {
			s := retention{b.Ledger, func() time.Time { return time.Now().Add(after) }}
			if got := s.mayDelete("a", 7, id); got != want {
				t.Errorf("%v after the upload it may go: %v", after, got)
			}
		}
		b.Restart(t)
	}
	if (retention{b.Ledger, time.Now}).mayDelete("a", 7, ulid.ULID{1}) {
		t.Error("a block that was not shipped may be deleted")
	}
}

// The upload ledger must keep the blocks of a temporarily unreadable directory. Otherwise, blocks
// that the Compactor has already merged would be uploaded again.
func TestTheLedgerKeepsBlocksOfAnUnreadableDirectory(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src := b.Sources[0]
	id := shiptest.WriteBlock(t, src.Dir, 0, 3)
	archiveBlock(t, src, id)
	b.Sync(t)
	shiptest.Must(t, os.Rename(archiveOf(src), archiveOf(src)+".away"))
	shiptest.Must(t, os.WriteFile(archiveOf(src), nil, 0o600))
	if _, err := b.Shipper.Sync(t.Context()); err == nil {
		t.Error("an archive that cannot be read is no error")
	}
	if !b.IsShipped(0, id) {
		t.Error("the ledger has forgotten an archived block")
	}
}
