package tsdb

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// noisy returns 100 series with n poorly compressible samples each, which produce large chunks.
func noisy(from int64, n int) []series {
	all := make([]series, 100)
	for i := range all {
		all[i].labels = metric("up", "host", fmt.Sprintf("%03d", i))
		for k := range int64(n) {
			all[i].samples = append(all[i].samples, sample{from + k*10, math.Sqrt(float64(from + int64(i)*k + 7*k))})
		}
	}
	return all
}

func refused(t testing.TB, db *DB, at int64) error {
	t.Helper()
	out := []Outcome{99}
	_, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{{at, 1}}}), false, false, out)
	if err == nil || out[0] != Failed {
		t.Fatalf("outcome %v, error %v", out[0], err)
	}
	return err
}

// Writing a chunk file fails although the disk check passes. The engine is abandoned and no sample
// is lost.
func TestEngineThatCannotWriteChunksIsGivenUp(t *testing.T) {
	testkit.Long(t)
	dir := t.TempDir()
	db := New(Config{Dir: dir, MinFree: -1})
	db.SetTenants([]Settings{{Key: acme}, {Key: Key{Tenant: "other", Incarnation: 8}}}, nil)
	require.NoError(t, db.Open(t.Context()))
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	db.mapAll() // m-mapping the full chunks creates a head chunk file
	repair := breakLog(t, filepath.Join(db.Path(acme), "chunks_head"))
	mustStore(t, db, noisy(base+4_000, 800)...)
	want := held(t, db, acme)
	db.mapAll()
	if isOpen(t, db) {
		t.Fatal("the engine is used on")
	}
	refused(t, db, base+100_000)
	if why, all := db.RefusalReason(); !strings.Contains(why, "acme") || all {
		t.Errorf("the trouble is not reported: %q", why)
	}
	if n, _, err := db.Append(t.Context(), Key{Tenant: "other", Incarnation: 8}, shareOf(series{metric("up"), []sample{{base, 1}}}), false, false, []Outcome{99}); err != nil {
		t.Fatalf("another tenant suffers: %v, %v", n, err)
	}
	repair()

	openAgain(t, db)
	sameHeld(t, db, want)
	mustStore(t, db, series{metric("up"), []sample{{base + 100_000, 1}}})
	if why, _ := db.RefusalReason(); why != "" {
		t.Errorf("trouble that is over: %s", why)
	}
	closeDB(t, db)
	unclosed = append(unclosed, goleak.IgnoreCurrent())
}

// A process that is near its file descriptor limit refuses samples, because the TSDB panics if it
// cannot open a chunk file.
func TestNoSamplesAreTakenNearTheProcessLimits(t *testing.T) {
	testkit.Long(t)
	var used atomic.Int64
	limits := &oslimit.Limits{Fake: func() oslimit.Usage {
		return oslimit.Usage{Descriptors: used.Load(), MaxDescriptors: 1000, Maps: 10, MaxMaps: 1000}
	}}
	db := openDB(t, func(cfg *Config) { cfg.Limits = limits })
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	want := held(t, db, acme)
	used.Store(950)
	if err := refused(t, db, base+10_000); !errors.Is(err, oslimit.ErrLimits) || !strings.Contains(err.Error(), "LimitNOFILE") {
		t.Errorf("error %v", err)
	}
	db.mapAll()
	if files, err := filepath.Glob(filepath.Join(db.Path(acme), "chunks_head", "*")); err != nil || len(files) != 0 {
		t.Errorf("files of chunks were made: %v (%v)", files, err)
	}
	sameHeld(t, db, want)
	// Compaction is still allowed near the file descriptor limit, because it closes files by
	// archiving blocks.
	for _, k := range []int64{1, 2, 3} {
		used.Store(100)
		mustStore(t, db, series{metric("later"), []sample{{base + k*7_200_000, 1}}})
	}
	used.Store(950)
	require.NoError(t, db.Cut(t.Context(), acme))
	if plain, err := filepath.Glob(filepath.Join(db.Path(acme), "01*")); err != nil || len(plain) != 1 {
		t.Errorf("the TSDB has %v open (%v)", plain, err)
	}
	used.Store(100)
	mustStore(t, db, series{metric("up"), []sample{{base + 4*7_200_000, 1}}})
}

// A machine crash must lose only the samples since the last fsync. The WAL of a TSDB that was
// abandoned after a failed write must therefore still be fsynced.
func TestTheLogsOfAnEngineGivenUpAreSynced(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour))
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	e := engineOf(t, db)
	tenant, err := db.find(acme)
	require.NoError(t, err)
	tenant.giveUp(e, syscall.EIO)
	require.NoError(t, e.close())
	broken := filepath.Join(db.Path(acme), walName, "00000099")
	if err := os.Symlink(broken, broken); err != nil { // a symlink loop makes the segment impossible to open
		t.Fatal(err)
	}
	before := db.state.lastSync()
	c.advance(time.Minute)
	db.syncAll()
	if db.state.lastSync() != before {
		t.Fatal("logs count as synced that are not")
	}
	require.NoError(t, os.Remove(broken))
	db.syncAll()
	if db.state.lastSync() == before {
		t.Fatal("logs that are synced do not count")
	}
}

// openAgain reopens a tenant whose engine was abandoned, skipping the one-minute pause.
func openAgain(t *testing.T, db *DB) {
	t.Helper()
	tenant, err := db.find(acme)
	require.NoError(t, err)
	tenant.mu.Lock()
	tenant.retryAt = time.Time{} // skip the one-minute pause before the tenant may be reopened
	tenant.mu.Unlock()
	db.cutDue(t.Context())
	testkit.Until(t, "the tenant is open", func() bool { return isOpen(t, db) })
}

// Queries read the list of time ranges with missing samples, and must not block while that list is
// saved to a slow disk.
func TestReadingGapsDoesNotWaitForTheDisk(t *testing.T) {
	db := openDB(t)
	slow := filepath.Join(db.cfg.Dir, gapsName+".tmp")
	require.NoError(t, syscall.Mkfifo(slow, 0o600)) // opening a FIFO for writing blocks until it has a reader
	done := make(chan error)
	go func() { done <- db.state.declareGap(acme, Gap{Mint: 1, Maxt: 2}) }()
	testkit.Until(t, "the gap is known before it is on the disk", func() bool { return len(db.Status(acme).Gaps) == 1 })
	reader, err := os.Open(slow)
	require.NoError(t, err)
	<-done // ignore the error: a FIFO cannot be fsynced
	require.NoError(t, reader.Close())
}
