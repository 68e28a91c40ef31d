package tsdb

import (
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/vote"
)

const oneDay = 24 * time.Hour

// mergeBed is an idle tenant with three archived blocks, whose day is due for a merge.
type mergeBed struct{ *erasureBed }

func newMergeBed(t *testing.T, others ...[]byte) mergeBed {
	b := mergeBed{newErasureBed(t)}
	for range 3 {
		b.scrape(0, others...)
		b.nextWindow()
	}
	b.scrape(0) // the newest block is not archived
	b.clock.advance(2 * oneDay)
	b.nextWindow()
	b.DB.retainAll(t.Context())
	require.Len(t, b.archived(), 3)
	return b
}

func (b mergeBed) tenant() *tenant { return b.DB.all()[0] }

func (b mergeBed) archived() []blockSpan { return b.tenant().archive.within(0, math.MaxInt64) }

// mergeTo runs a round of merges, which must leave the given number of archived blocks and no temporary files.
func (b mergeBed) mergeTo(blocks int) {
	b.t.Helper()
	b.DB.MergeBlocks(b.t.Context())
	require.Zero(b.t, testutil.ToFloat64(b.DB.met.mergeFailures))
	require.Len(b.t, b.archived(), blocks)
	left, _ := filepath.Glob(filepath.Join(b.tenant().archive.dir, "*.gone"))
	require.Empty(b.t, left)
	require.NoFileExists(b.t, filepath.Join(b.tenant().dir, mergeNoteName))
	require.NoError(b.t, b.tenant().files.check(math.MaxInt))
}

// The first calls of Config.rewriting in a merge.
const (
	stepWritten = iota
	stepRecorded
	stepArchived
)

func (b mergeBed) atStep(step int, f func()) {
	b.DB.cfg.rewriting = func() {
		if step--; step == -1 {
			f()
		}
	}
}

// storedChunks describes each chunk as a poll would read it.
func (b mergeBed) storedChunks() (all []string) {
	q, err := b.DB.RepairQuerier(acme, 0, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	set := q.Select(vote.WithMarkedCopies(b.t.Context()), true, &storage.SelectHints{End: math.MaxInt64, DisableTrimming: true, Func: AsStored}, everySeries)
	for set.Next() {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(b.t, err)
		for _, m := range metas {
			all = append(all, fmt.Sprintf("%s %d %d %x", set.At().Labels(), m.MinTime, m.MaxTime, m.Chunk.Bytes()))
		}
	}
	require.NoError(b.t, set.Err())
	return all
}

// addHistogram adds a block with one sample.
func (b mergeBed) addHistogram(at int64, origin blockdir.Origin) {
	require.NoError(b.t, b.DB.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 1<<20)
		require.NoError(b.t, err)
		defer w.Close()
		c := chunkenc.NewHistogramChunk()
		app, _ := c.Appender()
		app.AppendHistogram(nil, 0, at, tsdbutil.GenerateTestHistogram(1), true)
		require.NoError(b.t, w.Add(viewLabels(metric("latency")), []chunks.Meta{{MinTime: at, MaxTime: at, Chunk: c}}))
		meta, err := w.Finish(b.t.Context())
		origin.Mark(&meta)
		return meta, err
	}))
}

func TestAMergeKeepsChunksAndVotesAndOpensNoTenant(t *testing.T) {
	b := newMergeBed(t)
	for _, s := range b.kept[:2] {
		for _, origin := range []blockdir.Origin{"late", blockdir.Fetched, blockdir.Rulings} {
			b.addHistogram(s.t, origin)
		}
	}
	before := b.storedChunks()
	b.mergeTo(5) // on time, late, fetched, and two rulings
	require.ElementsMatch(t, before, b.storedChunks())
	require.True(t, b.tenant().isIdle())

	require.NoError(t, os.Remove(filepath.Join(b.tenant().archive.path(b.archived()[0]), blockdir.MetaName)))
	b.DB.MergeBlocks(t.Context())
	require.Empty(t, b.DB.DamagedBlocks(), "a settled period is not read again")
}

func TestMergePeriodsFollowAgeAndRetention(t *testing.T) {
	schedule := MergeSchedule{}.withDefaults()
	for retention, limit := range map[time.Duration]int{9 * oneDay: 108, 15 * oneDay: 39, 365 * oneDay: 66} {
		for now := start; now.Before(start.Add(14 * oneDay)); now = now.Add(2 * time.Hour) {
			outputs := map[period]bool{}
			for at := now.Add(-retention); at.Before(now); at = at.Add(2 * time.Hour) {
				b := blockSpan{mint: at.UnixMilli(), maxt: at.Add(2 * time.Hour).UnixMilli()}
				p, due := schedule.periodOf(b, now, retention)
				if !due {
					p = period{b.mint, b.maxt}
				} else if p.maxt > now.Add(-oneDay).UnixMilli() || p.maxt-p.mint > retention.Milliseconds()/10 {
					t.Fatalf("the period %v is too recent or too long", p)
				}
				outputs[p] = true
			}
			require.LessOrEqual(t, len(outputs), limit)
		}
	}
}

// childMerge is the step of a merge at which the child process kills itself.
const childMerge = "MUSTER_TSDB_TEST_MERGE"

func runMergingChild() {
	db := New(Config{Dir: childDir(), MinFree: -1, Now: newClock(start.Add(2 * oneDay)).now, MayPack: always})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	if err := db.Open(context.Background()); err != nil {
		panic(err)
	}
	db.cfg.rewriting = killAtStep(childMerge)
	db.cfg.savingManifest = db.cfg.rewriting
	db.MergeBlocks(context.Background())
}

func TestProcessKilledAtEachStepOfAMergeLosesNothing(t *testing.T) {
	testkit.Long(t)
	b := newPackingBed(t)
	before := b.storedChunks()
	closeDB(t, b.DB)
	template, steps := os.DirFS(b.cfg.Dir), 0
	for killed := true; killed; steps++ {
		b.cfg.Dir = filepath.Join(t.TempDir(), "tenants")
		require.NoError(t, os.CopyFS(b.cfg.Dir, template))
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), childVar+"="+b.cfg.Dir, fmt.Sprint(childMerge, "=", steps))
		out, err := child.CombinedOutput()
		killed = child.ProcessState.ExitCode() == -1
		require.True(t, killed || err == nil, "%s", out)
		b.DB = reopenDB(t, b.cfg)
		require.ElementsMatch(t, before, b.storedChunks(), "step %d", steps)
		b.mergeTo(1)
		b.requireKept()
		closeDB(t, b.DB)
	}
	require.Greater(t, steps, 8)
}

func TestAnInterruptedMergeRemovesInputsOnlyForAnIntactOutput(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		b := newMergeBed(t)
		input := b.archived()[0]
		image := filepath.Join(t.TempDir(), "tenants")
		saves := 0
		b.DB.cfg.savingManifest = func() {
			if saves++; saves == 4 { // the inputs have left the manifest
				require.NoError(t, os.CopyFS(image, os.DirFS(b.cfg.Dir)))
			}
		}
		b.mergeTo(1)
		dir, want := filepath.Join(image, acme.String(), ArchiveName), 1
		if damaged {
			want = 3
			require.NoError(t, os.Truncate(filepath.Join(dir, b.archived()[0].name(), "chunks", "000001"), 10))
		} else {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, input.name())))
		}
		closeDB(t, b.DB)
		b.cfg.Dir = image
		b.DB = reopenDB(t, b.cfg)
		require.Len(t, b.archived(), want)
		expectHeld(t, b.DB, `{__name__="up"}`, b.kept...)
		require.Empty(t, b.DB.Status(acme).Gaps)
	}
}

func TestQueriesAndListsMissNothingDuringAMerge(t *testing.T) {
	b := newMergeBed(t)
	inputs := b.archived()
	isNew := func(o blockSpan) bool {
		return !slices.ContainsFunc(inputs, func(in blockSpan) bool { return in.id == o.id })
	}
	open, err := b.DB.ChunkQuerier(acme, 0, math.MaxInt64)
	require.NoError(t, err)
	defer open.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.DB.MergeBlocks(t.Context())
	}()
	for !isClosed(done) {
		listed := b.archived()
		require.True(t, slices.Equal(listed, inputs) || slices.ContainsFunc(listed, isNew))
		b.requireKept()
		b.DB.retainAll(t.Context())
	}
	require.Len(t, b.archived(), 1)
	set := open.Select(t.Context(), true, nil, everySeries)
	require.True(t, set.Next())
	metas, err := storage.ExpandChunks(set.At().Iterator(nil))
	require.NoError(t, err)
	require.Len(t, metas, len(b.kept))
}

func TestAnErasureThatStartsDuringAMergeErasesItsOutput(t *testing.T) {
	b := newMergeBed(t, leakedSeries)
	b.atStep(stepWritten, func() {
		b.deleteLeak()
		require.ErrorIs(t, b.erase(), WaitBlocks)
	})
	b.mergeTo(1)
	require.NoError(t, b.erase())
	b.requireErased()
}

func TestAWaitingErasureErasesTheOutputOfAMerge(t *testing.T) {
	b := newMergeBed(t, leakedSeries)
	b.deleteLeak()
	b.DB.cfg.Bucket = &fakeBucket{}
	require.ErrorIs(t, b.erase(), WaitUpload)
	b.DB.cfg.Bucket = nil
	b.mergeTo(1)
	require.NoError(t, b.erase())
	b.requireErased()
}

func TestAnInputThatExpiresDuringAMergeDoesNotReturn(t *testing.T) {
	b := newMergeBed(t)
	b.atStep(stepRecorded, func() {
		b.DB.SetTenants([]Settings{{Key: acme, Retention: b.clock.now().Sub(time.UnixMilli(b.archived()[0].maxt))}}, nil)
		b.DB.retainAll(t.Context())
	})
	b.mergeTo(2)
	b.kept = b.kept[1:]
	b.requireKept()
}

func TestATenantThatIsDeletedDuringAMergeLeavesNoFiles(t *testing.T) {
	b := newMergeBed(t)
	b.atStep(stepWritten, func() { b.DB.SetTenants(nil, []Key{acme}) })
	b.DB.MergeBlocks(t.Context())
	closeDB(t, b.DB)
	keys, err := b.DB.OnDisk()
	require.NoError(t, err)
	require.Empty(t, keys)
}

func TestAMergeQuarantinesADamagedInput(t *testing.T) {
	for _, name := range []string{"chunks/000001", blockdir.IndexName, blockdir.MetaName} {
		b := newMergeBed(t)
		bad := b.archived()[1]
		require.NoError(t, os.Truncate(filepath.Join(b.tenant().archive.path(bad), name), 10))
		b.mergeTo(1)
		require.Equal(t, bad.id, b.DB.DamagedBlocks()[0].Block)
		require.NotEmpty(t, b.DB.Status(acme).Gaps)
		expectHeld(t, b.DB, `{__name__="up"}`, slices.Delete(b.kept, 1, 2)...)
	}
}

func TestAMergeThatCannotBeMadeDurableIsUndone(t *testing.T) {
	b := newMergeBed(t)
	inputs, fsync := b.archived(), b.DB.cfg.syncArchive
	b.DB.cfg.syncArchive = func(string) error { return syscall.ENOSPC }
	b.DB.MergeBlocks(t.Context())
	b.DB.MergeBlocks(t.Context())
	require.EqualValues(t, 1, testutil.ToFloat64(b.DB.met.mergeFailures))
	require.Equal(t, inputs, b.archived())
	b.DB.cfg.syncArchive = fsync
	b.clock.advance(mergeRetry)
	b.DB.MergeBlocks(t.Context())
	require.Len(t, b.archived(), 1)
	b.requireKept()
}

func TestAMergeWaitsForUploadsAndSpaceAndItsOutputCanBeDropped(t *testing.T) {
	b := newMergeBed(t)
	cfg, shipped, doubted, free := &b.DB.cfg, map[ulid.ULID]bool{}, false, int64(1<<30)
	cfg.MinFree = 1 << 20
	cfg.Limits.FakeFree = func(string) (int64, bool) { return free, true }
	cfg.Bucket = &fakeBucket{
		doubted:   func() bool { return doubted },
		uploaded:  func(_ Key, id ulid.ULID) bool { return shipped[id] },
		inherited: func(output ulid.ULID) { shipped[output] = true },
	}
	for _, in := range b.archived() {
		b.mergeTo(3)
		shipped[in.id] = true
	}
	doubted = true
	b.mergeTo(3)
	doubted, free = false, 2*cfg.MinFree
	b.mergeTo(3)
	free = 3 * cfg.MinFree
	b.clock.advance(mergeRetry)
	b.mergeTo(1)

	free = 0
	drop := b.DB.Space().Plan(false)[0]
	require.Equal(t, b.archived()[0].maxt, drop.Before)
	_, _, err := b.DB.Space().Execute(drop)
	require.NoError(t, err)
	b.kept = b.kept[3:]
	b.requireKept()
}

func TestTheSecondCopyOfAMergeDiscardsNoSamples(t *testing.T) {
	b := newMergeBed(t)
	size := bytesBelow(b.tenant().dir)
	b.atStep(stepArchived, func() {
		b.DB.cfg.MaxBytes = size
		b.tenant().measureDisk()
		require.Positive(t, b.DB.Space().needed())
		require.Empty(t, b.DB.Space().Plan(true))
	})
	b.mergeTo(1)
	require.Empty(t, b.DB.Space().Plan(true))
}
