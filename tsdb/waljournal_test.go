package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/powercut"
	"github.com/muster-metrics/muster/tsdb/journal"
)

func withJournal(c *Config) { c.MayJournal = func() bool { return true } }

func isJournalFile(path string) bool { return filepath.Base(filepath.Dir(path)) == journal.DirName }

func journalFiles(t *testing.T, dir string) []string {
	all, err := filepath.Glob(filepath.Join(dir, journal.DirName, "*"))
	require.NoError(t, err)
	return all
}

func mustAppend(t *testing.T, db *DB, names ...string) {
	t.Helper()
	for _, name := range names {
		outcome, err := appendOne(t.Context(), db, name)
		require.NoError(t, err)
		require.Equal(t, Stored, outcome)
	}
}

// poweredDB is a DB with a journal, whose tenant has Settings.Fsync and whose machine can lose power.
type poweredDB struct {
	*DB
	t    *testing.T
	disk powercut.Disk
	cfg  Config
	// before runs before each fsync, and may fail it.
	before atomic.Pointer[func(path string) error]
}

func newPoweredDB(t *testing.T, change ...func(*Config)) *poweredDB {
	p := &poweredDB{t: t, cfg: Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now, ChunkFileBytes: 1 << 16}}
	for _, f := range append([]func(*Config){withJournal}, change...) {
		f(&p.cfg)
	}
	p.boot()
	return p
}

func (p *poweredDB) boot() {
	bootID, record := p.disk.Start()
	p.cfg.BootID = bootID
	p.cfg.Fsync = func(path string) error {
		if before := p.before.Load(); before != nil {
			if err := (*before)(path); err != nil {
				return err
			}
		}
		return record(path)
	}
	p.DB = reopenDB(p.t, p.cfg)
	p.SetTenants(withFsync, nil)
}

// cutPower stops the DB and removes unsynced bytes: all of them if random is nil.
func (p *poweredDB) cutPower(random *rand.Rand) {
	abandon(p.t, p.DB)
	require.NoError(p.t, p.disk.Cut(p.cfg.Dir, random))
}

// requireSurvivors requires exactly so many series after a power cut.
func (p *poweredDB) requireSurvivors(n int) {
	p.t.Helper()
	p.disk.Kill()
	p.cutPower(nil)
	p.boot()
	require.Len(p.t, held(p.t, p.DB, acme), n)
}

func TestAcknowledgedSamplesSurvivePowerCutsDuringWrites(t *testing.T) {
	p, random := newPoweredDB(t), rand.New(rand.NewPCG(3, 4))
	keys := []Key{acme, {Tenant: "other", Incarnation: 1}}
	var acked sync.Map // by key, series name and timestamp
	type ack struct {
		key  Key
		name string
		at   int64
	}
	for boot := range 2 + testkit.Cases(2, 40) {
		p.SetTenants([]Settings{{Key: keys[1], Fsync: true}}, nil)
		var off atomic.Bool
		var writers sync.WaitGroup
		progress := make(chan struct{})
		for w := range 4 {
			writers.Go(func() {
				for i := int64(0); !off.Load(); i++ {
					a := ack{keys[w%2], fmt.Sprint("m", boot, "_", w, "_", i/4), start.UnixMilli() + 1000*int64(boot) + i%4*7%4} // some are late
					out := make([]Outcome, 1)
					_, _, err := p.Append(t.Context(), a.key, shareOf(series{metric(a.name), []sample{{a.at, 1}}}), false, false, out)
					if err == nil && out[0] == Stored && !off.Load() {
						acked.Store(a, true)
					}
					select {
					case progress <- struct{}{}:
					default:
					}
				}
			})
		}
		for _, step := range []func(){p.syncAll, func() { require.NoError(t, p.Cut(t.Context(), acme)) }, func() { off.Store(true) }} {
			for range 10 + random.IntN(10) {
				<-progress
			}
			step()
		}
		p.disk.Kill()
		writers.Wait()
		p.cutPower([]*rand.Rand{nil, random}[boot%2])
		require.NotEmpty(t, journalFiles(t, p.cfg.Dir))
		p.boot()
		p.SetTenants([]Settings{{Key: keys[1], Fsync: true}}, nil)
		all := map[Key]map[string][]sample{acme: held(t, p.DB, acme), keys[1]: held(t, p.DB, keys[1])}
		for k := range acked.Range {
			a := k.(ack)
			require.Contains(t, all[a.key][fmt.Sprintf("{__name__=%q}", a.name)], sample{a.at, 1}, "%v after boot %d", a, boot)
		}
	}
}

func TestTheJournalReplacesTheFsyncPerWriteOnceItIsAllowed(t *testing.T) {
	var allowed atomic.Bool
	var segments atomic.Int32
	p := newPoweredDB(t, func(c *Config) { c.MayJournal = allowed.Load })
	p.before.Store(new(func(path string) error {
		if !isJournalFile(path) {
			segments.Add(1)
		}
		return nil
	}))
	mustAppend(t, p.DB, "a", "b")
	p.syncAll()
	mustAppend(t, p.DB, "c")
	p.requireSurvivors(3)
	require.NoDirExists(t, filepath.Join(p.cfg.Dir, journal.DirName))

	allowed.Store(true)
	mustAppend(t, p.DB, "first")
	segments.Store(0)
	mustAppend(t, p.DB, "d", "e")
	require.Zero(t, segments.Load())
	p.requireSurvivors(6)

	mustAppend(t, p.DB, "f", "g")
	require.NotEmpty(t, journalFiles(t, p.cfg.Dir))
	closeDB(t, p.DB)
	require.Empty(t, journalFiles(t, p.cfg.Dir))
}

func TestSyncWaitsForTheJournal(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first")
	p.SetTenants([]Settings{{Key: acme}}, nil)
	mustAppend(t, p.DB, "covered")
	require.Empty(t, journalFiles(t, p.cfg.Dir))
	require.NoError(t, p.Sync(t.Context(), acme))
	require.NotEmpty(t, journalFiles(t, p.cfg.Dir))
	mustAppend(t, p.DB, "lost")
	p.requireSurvivors(2)
}

func TestAFailedSyncOfTheJournalFailsItsWritesAndEndsWithoutARestart(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first", "before")
	p.before.Store(new(func(path string) error {
		if isJournalFile(path) {
			return syscall.EIO
		}
		return nil
	}))
	outcome, err := appendOne(t.Context(), p.DB, "retried")
	require.ErrorIs(t, err, syscall.EIO)
	require.Equal(t, Failed, outcome)
	mustAppend(t, p.DB, "retried")
	require.Empty(t, p.Status(acme).Gaps)
	p.before.Store(nil)
	p.syncAll()
	require.Empty(t, journalFiles(t, p.cfg.Dir))
	mustAppend(t, p.DB, "after")
	require.NotEmpty(t, journalFiles(t, p.cfg.Dir))
	p.requireSurvivors(4)
}

func TestAHangingSyncOfTheJournalIsAStallAndAcknowledgesNothing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		hung := make(chan struct{})
		cfg := Config{Dir: t.TempDir(), MinFree: -1, Fsync: func(path string) error {
			if isJournalFile(path) {
				<-hung
			}
			return nil
		}}
		withJournal(&cfg)
		db := New(cfg)
		db.SetTenants(withFsync, nil)
		require.NoError(t, db.Open(t.Context()))
		defer closeDB(t, db)
		mustAppend(t, db, "first")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		outcome, err := appendOne(ctx, db, "waiting")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, Failed, outcome)
		require.Equal(t, time.Minute, db.DiskStall())
		require.Error(t, db.Sync(ctx, acme))
		close(hung)
		mustAppend(t, db, "waiting")
		require.Zero(t, db.DiskStall())
	})
}

// Linux may drop the pages of a failed fsync, so that only the journal has the acknowledged samples.
func TestTheJournalRestoresWhatAFailedFsyncOfTheWALHasDropped(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first")
	wal := filepath.Join(p.Path(acme), walName, "00000000")
	synced, err := os.ReadFile(wal)
	require.NoError(t, err)
	mustAppend(t, p.DB, "journalled")
	p.before.Store(new(func(string) error {
		p.before.Store(nil)
		content, _ := os.ReadFile(wal)
		clear(content[len(synced):])
		_ = os.WriteFile(wal, content, 0o600)
		return syscall.EIO
	}))
	require.ErrorIs(t, p.SyncLogs(), syscall.EIO)
	testkit.Eventually(t, "the tenant has reopened", func() error {
		_, err := appendOne(t.Context(), p.DB, "after")
		return err
	})
	require.Len(t, held(t, p.DB, acme), 3)
	p.requireSurvivors(3)
}

func TestTenantsStayClosedWhileTheDiskIsTooFullForTheReplay(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first", "journalled")
	p.disk.Kill()
	p.cutPower(nil)
	p.before.Store(new(func(string) error { return syscall.ENOSPC }))
	p.boot()
	require.False(t, p.Status(acme).Replayed)
	require.NotEmpty(t, journalFiles(t, p.cfg.Dir))
	p.before.Store(nil)
	testkit.Eventually(t, "the tenant opens", func() error {
		_, err := appendOne(t.Context(), p.DB, "after")
		return err
	})
	p.requireSurvivors(3)
}

func TestASegmentThatCannotBeOpenedForAWhileIsNoLoss(t *testing.T) {
	for _, cause := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EACCES, syscall.EROFS} {
		t.Run(cause.Error(), func(t *testing.T) {
			p := newPoweredDB(t)
			mustAppend(t, p.DB, "first", "journalled")
			p.before.Store(new(func(path string) error { return &fs.PathError{Op: "open", Path: path, Err: cause} }))
			p.syncAll()
			p.before.Store(nil)
			require.Empty(t, p.Status(acme).Gaps)
			p.requireSurvivors(2)
		})
	}
}

func TestAPowerCutDoesNotExcuseADamagedJournal(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first", "damaged", "later")
	p.disk.Kill()
	p.cutPower(nil)
	path := journalFiles(t, p.cfg.Dir)[0]
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	content[20] ^= 1
	require.NoError(t, os.WriteFile(path, content, 0o600))
	p.boot()
	var causes []bool
	for _, g := range p.Status(acme).Gaps {
		causes = append(causes, g.PowerCut)
	}
	require.Contains(t, causes, false)
}

func TestAHalfFullJournalIsEmptiedBeforeThePeriodicFsync(t *testing.T) {
	p := newPoweredDB(t, func(c *Config) { c.journalBytes, c.SyncEvery = 100<<10, time.Hour })
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = p.Run(ctx) })
	mustAppend(t, p.DB, "first", "second")
	testkit.Until(t, "the journal is empty", func() bool { return len(journalFiles(t, p.cfg.Dir)) == 0 })
}

func TestARemovedTenantHasNoBytesInTheJournal(t *testing.T) {
	p := newPoweredDB(t)
	mustAppend(t, p.DB, "first", leaked)
	require.Len(t, testkit.FilesContaining(t, filepath.Join(p.cfg.Dir, journal.DirName), leaked), 1)
	p.SetTenants(nil, []Key{acme})
	testkit.Until(t, "the directory is removed", func() bool { return !exists(p.Path(acme)) })
	require.Empty(t, journalFiles(t, p.cfg.Dir))
}

func TestAnErasureWaitsForTheJournal(t *testing.T) {
	b := &erasureBed{t: t, clock: newClock(start.Add(90 * time.Minute))}
	cfg := Config{Dir: t.TempDir(), ChunkFileBytes: 1 << 20}
	withJournal(&cfg)
	b.open(cfg)
	b.DB.SetTenants(withFsync, nil)
	b.scrape(0)
	b.scrape(-time.Second, leakedSeries)
	b.clock.advance(time.Minute)
	b.deleteLeak()
	for i := 0; !errors.Is(b.erase(), WaitJournal); i++ {
		require.Less(t, i, 10, "the erasure did not wait for the journal")
		b.nextWindow()
		b.scrape(0)
	}
	require.Contains(t, strings.Join(testkit.FilesContaining(t, cfg.Dir, leaked), " "), journal.DirName)
	b.DB.syncAll()
	b.scrape(-time.Second)
	require.NoError(t, b.erase(), "later writes do not delay the erasure")
	b.requireErased()
}
