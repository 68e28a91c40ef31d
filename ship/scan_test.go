package ship

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
)

// archiveBlock moves a block into the tenant's archive directory.
func archiveBlock(t *testing.T, src Source, id ulid.ULID) {
	t.Helper()
	must(t, os.MkdirAll(archiveOf(src), 0o700))
	must(t, os.Rename(filepath.Join(src.Dir, id.String()), filepath.Join(archiveOf(src), id.String()+".0.7200000")))
}

func archiveOf(src Source) string { return filepath.Join(src.Dir, tsdb.ArchiveName) }

func TestArchivedBlocksAreShippedOnce(t *testing.T) {
	b := newBed(t, "a")
	src := b.sources[0]
	first, second := writeBlock(t, src.Dir, 0, 3), writeBlock(t, src.Dir, 2*hour, 3)
	archiveBlock(t, src, first)
	if n := b.sync(t); n != 2 || !b.safe(0, first) || !b.safe(0, second) {
		t.Fatalf("%d uploaded, safe %v and %v", n, b.safe(0, first), b.safe(0, second))
	}
	must(t, os.Rename(filepath.Join(src.Dir, second.String()), filepath.Join(archiveOf(src), second.String()+".7200000.14400000")))
	if n := b.sync(t); n != 0 || b.ledger.Len() != 2 {
		t.Fatalf("%d uploaded again, the ledger knows %d", n, b.ledger.Len())
	}
	if n := samplesIn(t, b.root); n != 6*samples {
		t.Errorf("%d samples in the bucket", n)
	}
	must(t, os.RemoveAll(archiveOf(src)))
	b.sync(t)
	if b.ledger.Len() != 0 {
		t.Errorf("the ledger knows %d blocks that are gone", b.ledger.Len())
	}
}

// A directory whose blocks are all uploaded is not reread until it changes. A new block is still
// found.
func TestShippedDirectoriesAreReadAgainWhenTheyChange(t *testing.T) {
	b := newBed(t, "a")
	src := b.sources[0]
	age := func() { // backdate the directory's modification time
		old := time.Now().Add(-time.Hour)
		must(t, os.Chtimes(src.Dir, old, old))
	}
	first := writeBlock(t, src.Dir, 0, 3)
	age()
	b.sync(t)
	b.sync(t)
	if b.shipper.states[src.key()].listed == (changes{}) || !b.safe(0, first) {
		t.Fatal("everything is shipped, and the directory is still read")
	}
	if n := b.sync(t); n != 0 || b.ledger.Len() != 1 {
		t.Fatalf("%d uploaded, the ledger knows %d", n, b.ledger.Len())
	}
	second := writeBlock(t, src.Dir, 2*hour, 3)
	if n := b.sync(t); n != 1 || !b.safe(0, second) {
		t.Fatalf("%d uploaded of a new block", n)
	}
}

// The archive directory was last modified while the clock was ahead. Blocks created after the clock
// is corrected are still found.
func TestBlocksAreFoundAfterTheClockWasAhead(t *testing.T) {
	b := newBed(t, "a")
	src := b.sources[0]
	changed := func(dir string, ago time.Duration) {
		at := time.Now().Add(-ago)
		must(t, os.Chtimes(dir, at, at))
	}
	archiveBlock(t, src, writeBlock(t, src.Dir, 0, 3))
	changed(src.Dir, time.Hour)
	changed(archiveOf(src), time.Minute)
	b.sync(t)
	b.sync(t)
	id := writeBlock(t, src.Dir, 2*hour, 3)
	changed(src.Dir, time.Hour/2)
	if n := b.sync(t); n != 1 || !b.safe(0, id) {
		t.Fatalf("%d uploaded of a new block", n)
	}
}

// Uploaded blocks stay on disk for an hour, so that the Store Gateway can discover them in the
// bucket first.
func TestBlocksStayForAnHour(t *testing.T) {
	b := newBed(t, "a")
	id := writeBlock(t, b.sources[0].Dir, 0, 3)
	b.sync(t)
	for range 2 { // check before and after a restart
		for after, want := range map[time.Duration]bool{0: false, 59 * time.Minute: false, 61 * time.Minute: true} {
			s := DelayedLedger{b.ledger, func() time.Time { return time.Now().Add(after) }}
			if got := s.Safe("a", 7, id); got != want {
				t.Errorf("%v after the upload it may go: %v", after, got)
			}
		}
		b.restart(t)
	}
	if (DelayedLedger{Ledger: b.ledger}).Safe("a", 7, ulid.ULID{1}) {
		t.Error("a block that was not shipped may be deleted")
	}
}

// The upload ledger must keep the blocks of a temporarily unreadable directory. Otherwise, blocks
// that the Compactor has already merged would be uploaded again.
func TestTheLedgerKeepsBlocksOfAnUnreadableDirectory(t *testing.T) {
	b := newBed(t, "a")
	src := b.sources[0]
	id := writeBlock(t, src.Dir, 0, 3)
	archiveBlock(t, src, id)
	b.sync(t)
	must(t, os.Rename(archiveOf(src), archiveOf(src)+".away"))
	must(t, os.WriteFile(archiveOf(src), nil, 0o600))
	if _, err := b.shipper.Sync(t.Context()); err == nil {
		t.Error("an archive that cannot be read is no error")
	}
	if !b.safe(0, id) {
		t.Error("the ledger has forgotten an archived block")
	}
}
