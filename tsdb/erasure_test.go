package tsdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/vote"
)

var leakedSeries = metric("login", "password", leaked)

// erasureBed is a DB whose periodic work the test runs itself.
type erasureBed struct {
	Eraser
	t     *testing.T
	cfg   Config
	clock *clock
	set   deleted.Set
	kept  []sample // samples of the series up
}

func newErasureBed(t *testing.T) *erasureBed {
	b := &erasureBed{t: t, clock: newClock(start.Add(90 * time.Minute))}
	b.open(Config{Dir: t.TempDir(), ChunkFileBytes: 1 << 20})
	return b
}

func (b *erasureBed) open(cfg Config) {
	cfg.MinFree = -1
	cfg.Now = b.clock.now
	cfg.Deletions = func(Key) deleted.Set { return b.set }
	b.cfg = cfg
	b.DB = reopenDB(b.t, cfg)
}

// scrape writes a sample of up and of the other series.
func (b *erasureBed) scrape(age time.Duration, others ...[]byte) {
	s := sample{b.clock.now().Add(-age).UnixMilli(), 1}
	for _, ls := range append(others, metric("up")) {
		mustStore(b.t, b.DB, series{ls, []sample{s}})
	}
	b.kept = append(b.kept, s)
	b.DB.mapAll()
}

func (b *erasureBed) nextWindow() {
	b.clock.advance(2 * time.Hour)
	b.DB.cutDue(b.t.Context())
}

func (b *erasureBed) deleteLeak() { b.set = leakUntil(b.clock.now().UnixMilli(), 10) }

// erasureRounds runs enough rounds for all steps that need no compaction.
func erasureRounds(ctx context.Context, x *Eraser) (err error) {
	for range 4 {
		if _, err = x.Erase(ctx, acme); !errors.As(err, new(ErasureWait)) {
			break
		}
		x.DB.retainAll(ctx)
	}
	return err
}

func (b *erasureBed) erase() error { return erasureRounds(b.t.Context(), &b.Eraser) }

func (b *erasureBed) requireKept() {
	b.t.Helper()
	all := held(b.t, b.DB, acme)
	require.Len(b.t, all, 1)
	require.ElementsMatch(b.t, b.kept, all[`{__name__="up"}`])
	require.Empty(b.t, b.DB.Status(acme).Gaps)
}

// requireErased checks the files, and the samples without the record, also after a restart.
func (b *erasureBed) requireErased() {
	b.t.Helper()
	require.Empty(b.t, testkit.FilesContaining(b.t, b.cfg.Dir, leaked))
	b.set = nil
	b.requireKept()
	exemplars, err := b.DB.Exemplars(b.t.Context(), acme, 0, math.MaxInt64, []*labels.Matcher{everySeries})
	require.NoError(b.t, err)
	require.Empty(b.t, exemplars)
	closeDB(b.t, b.DB)
	b.DB = reopenDB(b.t, b.cfg)
	b.requireKept()
}

func TestErasureLeavesNoLabelValueAndAllOtherSamples(t *testing.T) {
	testkit.Long(t)
	for name, writes := range map[string]func(*erasureBed){
		"stopped":        func(*erasureBed) {},
		"writing":        func(b *erasureBed) { b.scrape(0) },
		"only late":      func(b *erasureBed) { b.scrape(9 * time.Hour) },
		"resent deleted": func(b *erasureBed) { b.scrape(0); mustStore(b.t, b.DB, series{leakedSeries, b.kept[:1]}) },
		"evicted": func(b *erasureBed) {
			require.NoError(b.t, b.DB.Relief().EvictDeleted(b.t.Context(), acme))
			b.scrape(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newErasureBed(t)
			b.scrape(0)
			b.scrape(-time.Hour, leakedSeries) // the first block gets only the label strings
			b.nextWindow()
			b.scrape(0, leakedSeries)
			b.scrape(time.Minute, leakedSeries)
			expect(t, mark(t, b.DB, exemplarsOf(leakedSeries, trace(leaked, b.clock.now().UnixMilli(), 1))), Stored)
			b.set = leakUntil(b.clock.now().UnixMilli(), 0)
			before := testkit.FilesContaining(t, b.cfg.Dir, leaked)
			require.Len(t, before, 3, "a block, a series record and an exemplar")
			require.NoError(t, b.erase())
			require.Equal(t, before, testkit.FilesContaining(t, b.cfg.Dir, leaked), "the deletion is pending")

			b.deleteLeak()
			for windows := 0; ; windows++ {
				b.clock.advance(time.Second)
				writes(b)
				err := b.erase()
				if err == nil {
					t.Log("windows:", windows)
					break
				}
				require.ErrorAs(t, err, new(ErasureWait))
				require.Less(t, windows, 8, err)
				b.nextWindow()
			}
			b.scrape(-time.Second)
			expect(t, mark(t, b.DB, exemplarsOf(leakedSeries, trace(leaked, b.kept[0].t, 1))), Stored)
			b.requireErased()
		})
	}
}

func TestErasureOfATimeRangeEndsWhileMatchingSeriesComeAndGo(t *testing.T) {
	b := newErasureBed(t)
	b.scrape(0, leakedSeries)
	b.deleteLeak()
	var later []sample
	for n := 0; b.erase() != nil; n++ {
		require.Less(t, n, 8)
		b.nextWindow()
		b.scrape(0, leakedSeries, metric("login", "password", fmt.Sprint("hunt", n)))
		later = b.kept[1:]
	}
	b.set = nil
	expectHeld(t, b.DB, viewLabels(leakedSeries).String(), later...)
}

func TestAnErasedDeletionCostsNothingOutsideItsTime(t *testing.T) {
	b := newErasureBed(t)
	var all [][]byte
	for i := range 1000 {
		all = append(all, metric("login", "i", fmt.Sprint(i), "password", leaked))
	}
	b.scrape(0, all...)
	now := b.clock.now().UnixMilli()
	allocations := func(mint int64) float64 {
		return testing.AllocsPerRun(3, func() {
			q, err := b.DB.ChunkQuerier(acme, mint, now)
			require.NoError(t, err)
			defer q.Close()
			values, _, err := q.LabelValues(t.Context(), "i", nil)
			require.NoError(t, err)
			require.Len(t, values, len(all))
		})
	}
	end := now - (24 * time.Hour).Milliseconds()
	without := allocations(end + 1)
	b.set = leakUntil(end, 10)
	require.Greater(t, allocations(end+1), 10*without, "the deletion is not erased yet")
	require.NoError(t, b.erase())
	require.Less(t, allocations(end+1), 2*without)
	require.Greater(t, allocations(end), 10*without, "within its time, a record keeps filtering")
	b.set = leakUntil(end, 11)
	require.Greater(t, allocations(end+1), 10*without, "another deletion has the same ID after a recovery")
}

func TestQueriesMissNothingWhileBlocksAreReplaced(t *testing.T) {
	b := newErasureBed(t)
	for range 4 {
		b.scrape(0, leakedSeries)
		b.nextWindow()
	}
	b.DB.retainAll(t.Context())
	b.deleteLeak()
	done := make(chan error, 1)
	go func() { done <- b.erase() }()
	for len(done) == 0 {
		b.requireKept()
	}
	require.NoError(t, <-done)
	b.requireErased()
}

// Only the deleted series ever fills a chunk, so the TSDB starts no second file.
func TestErasureRemovesTheHeadChunkFileThatIsStillInUse(t *testing.T) {
	b := newErasureBed(t)
	long := series{labels: leakedSeries}
	for i := range int64(20_000) {
		long.samples = append(long.samples, sample{start.UnixMilli() + i, math.Sqrt(float64(i))})
	}
	mustStore(t, b.DB, long)
	b.DB.mapAll()
	b.deleteLeak()
	file := filepath.Join(b.DB.Path(acme), chunksName, "000001")
	require.FileExists(t, file)
	for n := 0; b.erase() != nil; n++ {
		require.Less(t, n, 12)
		b.nextWindow()
		mustStore(t, b.DB, series{metric(fmt.Sprint("once", n)), []sample{{b.clock.now().UnixMilli(), 1}}})
	}
	require.NoFileExists(t, file)
}

func TestErasureWaitsForUploadsAndDiskSpace(t *testing.T) {
	b, shipped := newErasureBed(t), map[ulid.ULID]bool{}
	b.DB.cfg.Bucket = &fakeBucket{uploaded: func(_ Key, id ulid.ULID) bool { return shipped[id] }}
	b.scrape(0, leakedSeries)
	b.nextWindow()
	b.DB.retainAll(t.Context()) // the tenant becomes idle
	b.deleteLeak()
	require.ErrorIs(t, b.erase(), WaitUpload)
	blocks, err := BlocksIn(b.DB.Path(acme))
	require.NoError(t, err)
	shipped[blocks[0].ULID], b.DB.cfg.MinFree = true, 1<<60
	require.ErrorIs(t, b.erase(), WaitSpace)
	b.DB.cfg.MinFree = -1
	require.NoError(t, b.erase())
	require.True(t, b.DB.Uploaded(acme, "bucket", 0, math.MaxInt64))
	b.requireErased()
}

func TestRewrittenAndAddedBlocksKeepOriginAndVotes(t *testing.T) {
	b := newErasureBed(t)
	add := func() {
		require.NoError(t, b.DB.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
			w, err := blockdir.NewWriter(dir, 1<<20)
			require.NoError(t, err)
			defer w.Close()
			c, _ := chunks.ChunkFromSamples(chunks.GenerateSamples(1, 3))
			c, _ = vote.Won.Set(c, 7)
			require.NoError(t, errors.Join(w.Add(viewLabels(leakedSeries), []chunks.Meta{c}), w.Add(viewLabels(metric("up")), []chunks.Meta{c})))
			meta, err := w.Finish(t.Context())
			blockdir.Rulings.Mark(&meta)
			return meta, err
		}))
	}
	add()
	engineOf(t, b.DB)
	b.set = leakUntil(2, 10)
	require.NoError(t, b.erase())
	add()
	blocks, err := BlocksIn(b.DB.Path(acme))
	require.NoError(t, err)
	require.Len(t, blocks, 2)
	for block := range slices.Chunk(blocks, 1) {
		require.True(t, blockdir.Rulings.Is(block[0].BlockMeta))
		require.EqualValues(t, 4, block[0].Stats.NumSamples)
		q, err := b.DB.cfg.Blocks.chunkQuerier(block[0].Dir, 0, 10, nil)
		require.NoError(t, err)
		for set := q.Select(t.Context(), true, &storage.SelectHints{End: 10, DisableTrimming: true, Func: AsStored}, everySeries); set.Next(); {
			all, err := storage.ExpandChunks(set.At().Iterator(nil))
			require.NoError(t, err)
			require.Equal(t, vote.Won, vote.MarkOf(all[0].Chunk.Bytes()))
		}
		require.NoError(t, q.Close())
	}
}

// childErase is the step of an erasure at which the child process kills itself.
const childErase = "MUSTER_TSDB_TEST_ERASE"

// killAtStep returns a hook that kills the process after the number of calls in an environment variable.
func killAtStep(variable string) func() {
	left, _ := strconv.Atoi(os.Getenv(variable))
	return func() {
		if left--; left < 0 {
			self, _ := os.FindProcess(os.Getpid())
			_ = self.Kill()
			time.Sleep(time.Hour)
		}
	}
}

func runErasingChild() {
	step := killAtStep(childErase)
	db := New(Config{Dir: childDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Deletions: func(Key) deleted.Set { return leakUntil(math.MaxInt64/2, 10) }})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	err := db.Open(context.Background())
	db.cfg.rewriting, db.cfg.savingManifest = step, step
	if err = errors.Join(err, erasureRounds(context.Background(), &Eraser{DB: db})); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func TestProcessKilledAtEachStepOfAnErasureLosesNothing(t *testing.T) {
	testkit.Long(t)
	b := newErasureBed(t)
	b.scrape(0, leakedSeries)
	b.nextWindow()
	closeDB(t, b.DB)
	template, steps := os.DirFS(b.cfg.Dir), 0
	for killed := true; killed; steps++ {
		b.cfg.Dir = filepath.Join(t.TempDir(), "tenants")
		require.NoError(t, os.CopyFS(b.cfg.Dir, template))
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), childVar+"="+b.cfg.Dir, fmt.Sprint(childErase, "=", steps))
		out, err := child.CombinedOutput()
		killed = child.ProcessState.ExitCode() == -1
		require.True(t, killed || err == nil, "%s", out)

		b.deleteLeak()
		b.DB = reopenDB(t, b.cfg)
		b.requireKept()
		require.NoError(t, b.erase())
		b.requireErased()
		blocks, err := BlocksIn(b.DB.Path(acme))
		require.NoError(t, err)
		require.Len(t, blocks, 1)
		closeDB(t, b.DB)
	}
	require.Greater(t, steps, 9)
}
