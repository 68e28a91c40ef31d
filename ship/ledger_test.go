package ship

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func openLedger(t *testing.T, dir string) *Ledger {
	t.Helper()
	l, err := OpenLedger(dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func entry(tenant string, i int) Entry {
	now := time.UnixMilli(1_800_000_000_000).UTC()
	return Entry{Tenant: tenant, Incarnation: 3, Block: ulid.MustNew(uint64(i), nil), Uploaded: now, Verified: now}
}

func TestLedgerRemembers(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ledger")
	l := openLedger(t, dir)
	e := entry("a", 1)
	require.NoError(t, l.Record(e))
	require.NoError(t, l.Record(e)) // recording a block twice has no further effect
	require.NoError(t, l.Close())
	require.NoError(t, l.Close())
	if err := l.Record(entry("a", 2)); err == nil {
		t.Error("a closed ledger records")
	}
	l = openLedger(t, dir)
	if !l.Uploaded("a", 3, e.Block) || l.Len() != 1 {
		t.Fatal("forgotten")
	}
	if l.Uploaded("a", 4, e.Block) || l.Uploaded("b", 3, e.Block) || l.Uploaded("a", 3, ulid.MustNew(9, nil)) {
		t.Error("another incarnation, tenant or block is safe")
	}
	for p, perm := range map[string]os.FileMode{dir: 0o700, filepath.Join(dir, ledgerFile): 0o600} {
		st, err := os.Stat(p)
		require.NoError(t, err)
		if st.Mode().Perm() != perm {
			t.Errorf("%s: %v", p, st.Mode())
		}
	}
}

// The ledger file is truncated at every length. Blocks with complete lines remain, and new blocks
// can be recorded.
func TestLedgerCutOffAtEveryByte(t *testing.T) {
	testkit.Long(t)
	dir := t.TempDir()
	l := openLedger(t, dir)
	for i := range 2 {
		require.NoError(t, l.Record(entry("a", i)))
	}
	require.NoError(t, l.Close())
	whole, err := os.ReadFile(filepath.Join(dir, ledgerFile))
	require.NoError(t, err)
	for n := range len(whole) + 1 {
		require.NoError(t, os.WriteFile(filepath.Join(dir, ledgerFile), whole[:n], 0o600))
		l := openLedger(t, dir)
		want := bytes.Count(whole[:n], []byte{'\n'})
		if l.Len() != want {
			t.Fatalf("cut at %d: %d blocks, want %d", n, l.Len(), want)
		}
		require.NoError(t, l.Record(entry("b", 7)))
		require.NoError(t, l.Close())
		l = openLedger(t, dir)
		if l.Len() != want+1 || l.dropped != 0 {
			t.Fatalf("cut at %d, recorded: %d blocks, %d unreadable", n, l.Len(), l.dropped)
		}
		require.NoError(t, l.Close())
	}
}

// Each byte of the upload ledger file is corrupted in turn. A block counts as uploaded only if its
// own line is intact.
func TestLedgerWithADamagedByte(t *testing.T) {
	testkit.Long(t)
	dir := t.TempDir()
	l := openLedger(t, dir)
	for i := range 2 {
		require.NoError(t, l.Record(entry("a", i)))
	}
	require.NoError(t, l.Close())
	whole, err := os.ReadFile(filepath.Join(dir, ledgerFile))
	require.NoError(t, err)
	for n := range whole {
		bad := bytes.Clone(whole)
		bad[n] ^= 0x11
		require.NoError(t, os.WriteFile(filepath.Join(dir, ledgerFile), bad, 0o600))
		l := openLedger(t, dir)
		for _, e := range l.entries {
			if !reflect.DeepEqual(e, entry("a", 0)) && !reflect.DeepEqual(e, entry("a", 1)) {
				t.Fatalf("byte %d damaged: the ledger has %+v", n, e)
			}
		}
		if l.Len() == 2 {
			t.Fatalf("byte %d damaged: not noticed", n)
		}
		require.NoError(t, l.Close())
	}
}

func TestLedgerForgetsAndShrinks(t *testing.T) {
	dir := t.TempDir()
	l := openLedger(t, dir)
	l.lines = 2 * compactLines // simulate a ledger file in which most lines refer to deleted blocks
	for i := range 4 {
		require.NoError(t, l.Record(entry("a", i)))
	}
	require.NoError(t, l.Forget(func(e Entry) bool { return e.Block.Time() > 0 }))
	if l.Len() != 1 || l.lines != 1 {
		t.Fatalf("%d blocks, %d lines", l.Len(), l.lines)
	}
	require.NoError(t, l.Record(entry("a", 9))) // the rewritten file accepts appends
	require.NoError(t, l.Close())
	l = openLedger(t, dir)
	if !l.Uploaded("a", 3, entry("a", 0).Block) || !l.Uploaded("a", 3, entry("a", 9).Block) || l.Len() != 2 {
		t.Error("not what was left")
	}
}

// Every query of an old block reads the upload ledger, so ledger reads must not block on a slow
// disk.
func TestReadingTheLedgerDoesNotWaitForTheDisk(t *testing.T) {
	l := openLedger(t, t.TempDir())
	require.NoError(t, l.Record(entry("a", 1)))
	read, write, err := os.Pipe()
	require.NoError(t, err)
	file := l.file
	l.file = write // a pipe buffers 64 KiB, after which writes block
	_, err = write.Write(make([]byte, 64<<10))
	require.NoError(t, err)
	recorded := make(chan error)
	go func() { recorded <- l.Record(entry("a", 2)) }()
	for l.writing.TryLock() { // wait until Record holds the lock
		l.writing.Unlock()
		runtime.Gosched()
	}
	if !l.Uploaded("a", 3, entry("a", 1).Block) || l.Uploaded("a", 3, entry("a", 2).Block) {
		t.Error("the ledger is wrong while it is written")
	}
	go func() { _, _ = io.Copy(io.Discard, read) }()
	<-recorded // ignore the error: a pipe cannot be fsynced
	require.NoError(t, write.Close())
	l.file = file
}
