package tsdb

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A dataDir is the data directory of a node whose only tenant is acme.
type dataDir struct {
	root    string
	clock   *clock
	written map[sample]int64 // time at which each sample of the series "up" was written
}

func newDataDir(t testing.TB) *dataDir {
	return &dataDir{root: t.TempDir(), clock: newClock(start), written: map[sample]int64{}}
}

func (d *dataDir) config() Config {
	return Config{
		Dir: filepath.Join(d.root, "tenants"), ManifestDir: filepath.Join(d.root, "manifests"),
		MinFree: -1, Now: d.clock.now, BlockDuration: time.Hour, ChunkFileBytes: 64 << 10,
	}
}

func (d *dataDir) clone(t testing.TB) *dataDir {
	t.Helper()
	c := &dataDir{root: t.TempDir(), clock: newClock(d.clock.now()), written: maps.Clone(d.written)}
	require.NoError(t, os.CopyFS(c.root, os.DirFS(d.root)))
	return c
}

// write stores n samples of the series "up", the newest of which has the given age.
func (d *dataDir) write(t testing.TB, db *DB, n int, age time.Duration) {
	t.Helper()
	d.clock.advance(time.Duration(n) * time.Second)
	one := series{labels: metric("up")}
	for k := range n {
		at := d.clock.now().Add(-age - time.Duration(n-1-k)*time.Second).UnixMilli()
		one.samples = append(one.samples, sample{at, float64(at % 1009)})
	}
	mustStore(t, db, one)
	for _, s := range one.samples {
		d.written[s] = d.clock.now().UnixMilli()
	}
}

const lateBy = 5*time.Minute + time.Millisecond

// busyDataDir returns a stopped node with six hours in blocks, a checkpoint, and samples in several WAL
// segments and WBL segments, and in a head chunk file.
func busyDataDir(t testing.TB) *dataDir {
	t.Helper()
	return busyDataDirWith(t, 100)
}

// busyDataDirWith writes the given number of late samples before each restart. If they fill no chunk,
// each restart keeps the head chunk files, so there are several.
func busyDataDirWith(t testing.TB, late int) *dataDir {
	t.Helper()
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	for range 6 {
		d.write(t, db, 60, 0)
		d.clock.advance(59 * time.Minute)
	}
	d.clock.advance(time.Hour)
	db.cutDue(t.Context())
	db.retainAll(t.Context())
	for range 3 {
		d.write(t, db, 400, 0)
		d.write(t, db, late, lateBy)
		closeDB(t, db)
		db = reopenDB(t, d.config())
	}
	d.write(t, db, 10, 0)
	d.write(t, db, 10, lateBy)
	closeDB(t, db)
	return d
}

// remove deletes the i-th path that matches a pattern in the test tenant's directory. An index of
// -1 selects the last path.
func (d *dataDir) remove(t testing.TB, pattern string, i int) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(d.config().Dir, acme.String(), pattern))
	require.NoError(t, err)
	require.Greater(t, len(paths), max(i, 0), pattern)
	require.NoError(t, os.RemoveAll(paths[(i+len(paths))%len(paths)]))
}

// requireLossesInGaps fails if a missing sample was written outside the time ranges reported as
// lost, or if a stored sample was never written. It returns the number of missing samples.
func (d *dataDir) requireLossesInGaps(t testing.TB, db *DB) (lost int) {
	t.Helper()
	found := map[sample]bool{}
	for _, s := range held(t, db, acme)[`{__name__="up"}`] {
		_, written := d.written[s]
		require.True(t, written, "%v was never written", s)
		found[s] = true
	}
	gaps := db.Status(acme).Gaps
	for s, at := range d.written {
		if found[s] {
			continue
		}
		lost++
		if !slices.ContainsFunc(gaps, func(g Gap) bool { return !g.PowerCut && g.Mint <= at && at <= g.Maxt }) {
			t.Fatalf("%v, written at %d, is missing outside the gaps %v", s, at, gaps)
		}
	}
	return lost
}

const noGap = -1

type fileDeletion struct {
	pattern  string
	i        int
	from, to int64
}

// deletions lists files to delete from the directory that busyDataDir builds. In each entry,
// the from and to fields give the time range that must then be reported as lost, in hours after the
// test's start time. The end of the range is not checked if it is 0.
var deletions = []fileDeletion{
	{"wal", 0, 6, 0},
	{"wal/0*", 0, 6, 0},
	{"wal/0*", 2, 6, 0},
	{"wal/0*", -1, 6, 0},
	{"wal/checkpoint.*", 0, 6, 0},
	{"wal/checkpoint.*/0*", 0, 6, 0},
	{"wbl", 0, 7, 0},
	{"wbl/0*", 0, 7, 0},
	{"wbl/0*", 1, 7, 0},
	{"wbl/0*", -1, 7, 0},
	{"chunks_head", 0, noGap, 0},
	{"chunks_head/0*", 0, noGap, 0},
	{"0*", 0, 5, 6},
	{"0*/meta.json", 0, 5, 6},
	{"archive/*", 2, 2, 3},
	{"archive/*/index", 2, 2, 3},
	{"archive/*/meta.json", 2, 2, 3},
	{"archive/*/chunks/000001", 2, 2, 3},
	{"archive/*/tombstones", 2, noGap, 0},
	{"archive", 0, 0, 0},
	{".", 0, 0, 0},
	{"..", 0, 0, 0},
}

func TestADeletedFileBecomesAGap(t *testing.T) {
	testkit.Long(t)
	checkDeletions(t, busyDataDir(t), deletions)
}

func TestOneOfSeveralHeadChunkFilesIsDeleted(t *testing.T) {
	testkit.Long(t)
	checkDeletions(t, busyDataDirWith(t, 5), []fileDeletion{
		{"chunks_head/0*", 0, noGap, 0},
		{"chunks_head/0*", 1, noGap, 0},
		{"chunks_head/0*", -1, noGap, 0},
	})
}

// checkDeletions deletes each file from a copy of the template, while the node is stopped and while it runs.
func checkDeletions(t *testing.T, template *dataDir, cases []fileDeletion) {
	t.Helper()
	hour := time.Hour.Milliseconds()
	for _, c := range cases {
		for _, state := range []string{"stopped", "running"} {
			t.Run(fmt.Sprint(state, " ", strings.ReplaceAll(c.pattern, "/", " "), " ", c.i), func(t *testing.T) {
				d := template.clone(t)
				var db *DB
				if state == "running" {
					db = reopenDB(t, d.config())
					d.remove(t, c.pattern, c.i)
					d.write(t, db, 1, 0)
					db.retainAll(t.Context())
				} else {
					d.remove(t, c.pattern, c.i)
					db = reopenDB(t, d.config())
				}
				gaps := db.Status(acme).Gaps // the loss must be reported before any query notices the missing file
				db.work.Wait()
				switch {
				case c.from == noGap:
					require.Empty(t, gaps)
				case len(gaps) == 0:
					t.Fatal("no gap")
				default:
					require.GreaterOrEqual(t, gaps[0].Mint, start.UnixMilli()+c.from*hour)
					end := gaps[len(gaps)-1].Maxt
					if c.to > 0 {
						require.Equal(t, start.UnixMilli()+c.to*hour-1, end)
					}
				}
				lost := d.requireLossesInGaps(t, db)
				if state == "running" && strings.HasPrefix(c.pattern, "w") {
					require.Zero(t, lost, "the samples in memory are rescued")
				}

				// The tenant accepts samples again, and the loss is recorded only once.
				gaps = db.Status(acme).Gaps
				d.clock.advance(time.Minute)
				d.write(t, db, 1, 0)
				d.write(t, db, 1, lateBy+time.Millisecond)
				db.retainAll(t.Context())
				db.syncAll()
				d = d.clone(t)
				closeDB(t, db)
				db = reopenDB(t, d.config())
				require.Equal(t, gaps, db.Status(acme).Gaps)
				require.LessOrEqual(t, d.requireLossesInGaps(t, db), lost)
			})
		}
	}
}

// The TSDB alone would reuse the references of the lost series for new series.
func TestSamplesOfALostSeriesNeverJoinANewSeries(t *testing.T) {
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	d.write(t, db, 400, 0)
	d.write(t, db, 10, lateBy)
	closeDB(t, db)
	d.remove(t, "wal", 0)
	db = reopenDB(t, d.config())
	one := sample{d.clock.now().UnixMilli(), 1}
	mustStore(t, db, series{metric("other"), []sample{one}})
	closeDB(t, db)
	require.Equal(t, map[string][]sample{`{__name__="other"}`: {one}}, held(t, reopenDB(t, d.config()), acme))
}

func TestTheFirstLateSampleListsTheWBL(t *testing.T) {
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	d.write(t, db, 1, 0)
	d.write(t, db, 1, lateBy)
	d = d.clone(t)
	closeDB(t, db)
	d.remove(t, "wbl", 0)
	db = reopenDB(t, d.config())
	require.Len(t, db.Status(acme).Gaps, 1)
	require.Zero(t, d.requireLossesInGaps(t, db), "the WAL still has the late sample")
}

// idleDataDir returns a running node whose tenant is closed, with three blocks.
func idleDataDir(t testing.TB) (*dataDir, *DB) {
	t.Helper()
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	for range 3 {
		d.write(t, db, 1, 0)
		d.clock.advance(time.Hour)
	}
	d.clock.advance(time.Hour)
	db.cutDue(t.Context())
	db.retainAll(t.Context())
	require.False(t, isOpen(t, db))
	return d, db
}

func TestMissingFilesOfAnIdleTenant(t *testing.T) {
	testkit.Long(t)
	template, db := idleDataDir(t)
	closeDB(t, db)
	for _, pattern := range []string{"wal", "wal/0*"} {
		t.Run("its logs hold no samples", func(t *testing.T) {
			d := template.clone(t)
			d.remove(t, pattern, 0)
			db := reopenDB(t, d.config())
			d.write(t, db, 1, 0)
			require.Zero(t, d.requireLossesInGaps(t, db))
			require.Empty(t, db.Status(acme).Gaps)
		})
	}
	t.Run("the older segments match the idle note", func(t *testing.T) {
		d := template.clone(t)
		db := reopenDB(t, d.config())
		d.write(t, db, 1, 0)
		closeDB(t, db)
		d.remove(t, "wal/0*", -1)
		require.Equal(t, 1, d.requireLossesInGaps(t, reopenDB(t, d.config())))
	})
	t.Run("a query precedes the retention round", func(t *testing.T) {
		d := template.clone(t)
		db := reopenDB(t, d.config())
		d.remove(t, ".", 0)
		require.Equal(t, 3, d.requireLossesInGaps(t, db))
	})
	t.Run("a query precedes the start", func(t *testing.T) {
		d := template.clone(t)
		d.remove(t, "..", 0)
		db := New(d.config())
		defer closeDB(t, db)
		db.SetTenants([]Settings{{Key: acme}}, nil)
		require.False(t, db.Status(acme).Replayed)
	})
	t.Run("a block is put back", func(t *testing.T) {
		d := template.clone(t)
		d.remove(t, "archive/*", 0)
		db := reopenDB(t, d.config())
		require.Len(t, db.Status(acme).Gaps, 1)
		require.Empty(t, db.DamagedBlocks(), "there is no folder to delete")
		closeDB(t, db)
		d.remove(t, "archive", 0)
		archive := filepath.Join("tenants", acme.String(), ArchiveName)
		require.NoError(t, os.CopyFS(filepath.Join(d.root, archive), os.DirFS(filepath.Join(template.root, archive))))
		require.Empty(t, reopenDB(t, d.config()).Status(acme).Gaps)
	})
	t.Run("the gaps outlive the tenants' folder", func(t *testing.T) {
		d := template.clone(t)
		for range 2 {
			d.remove(t, "..", 0)
			db := reopenDB(t, d.config())
			require.Equal(t, 3, d.requireLossesInGaps(t, db))
			closeDB(t, db)
		}
	})
	t.Run("the manifest is invalid", func(t *testing.T) {
		d := template.clone(t)
		require.NoError(t, os.WriteFile(filepath.Join(d.config().ManifestDir, acme.String()+manifestSuffix), []byte("{"), 0o600))
		db := reopenDB(t, d.config())
		require.Empty(t, db.Status(acme).Gaps)
		closeDB(t, db)
		d.remove(t, "0*", 0)
		require.NotEmpty(t, reopenDB(t, d.config()).Status(acme).Gaps)
	})
	t.Run("the tenant is deleted without a directory", func(t *testing.T) {
		d := template.clone(t)
		d.remove(t, ".", 0)
		db := New(d.config())
		keys, err := db.OnDisk()
		require.NoError(t, err)
		db.SetTenants(nil, keys)
		closeDB(t, db)
		require.NoFileExists(t, filepath.Join(d.config().ManifestDir, acme.String()+manifestSuffix))
	})
}

// The TSDB forgets a deleted block at its next compaction, which may happen before the retention
// round checks the files.
func TestABlockThatIsDeletedWhileItIsOpenIsAGap(t *testing.T) {
	d, db := idleDataDir(t)
	d.write(t, db, 1, 0)
	d.remove(t, "0*", 0)
	require.NoError(t, db.Cut(t.Context(), acme))
	require.Equal(t, 1, d.requireLossesInGaps(t, db))
}

func TestDeletedHeadChunksDoNotStopTheProcess(t *testing.T) {
	d := newDataDir(t)
	t.Run("first run", func(t *testing.T) { d.write(t, reopenDB(t, d.config()), 400, 0) })
	db := reopenDB(t, d.config())
	d.remove(t, "chunks_head/0*", -1)
	d.write(t, db, 400, 0)
	db.mapAll()
	require.Empty(t, db.ClosedTenants())
	closeDB(t, db)
	require.Zero(t, d.requireLossesInGaps(t, reopenDB(t, d.config())))
}

// addCopy simulates a fetched block by adding a copy of the oldest block with a second chunk file.
func addCopy(t require.TestingT, db *DB) {
	blocks, err := BlocksIn(db.Path(acme))
	require.NoError(t, err)
	if len(blocks) == 0 {
		return
	}
	require.NoError(t, db.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
		require.NoError(t, os.CopyFS(dir, os.DirFS(blocks[0].Dir)))
		chunks, err := os.ReadFile(filepath.Join(dir, blockdir.ChunksName, "000001"))
		require.NoError(t, err)
		return blocks[0].BlockMeta, os.WriteFile(filepath.Join(dir, blockdir.ChunksName, "000002"), chunks, 0o600)
	}))
}

func TestTheLastChunkFileOfAFetchedBlockIsMissed(t *testing.T) {
	d, db := idleDataDir(t)
	addCopy(t, db)
	d = d.clone(t)
	closeDB(t, db)
	d.remove(t, "archive/*/chunks/000002", 0)
	db = reopenDB(t, d.config())
	require.Len(t, db.DamagedBlocks(), 1)
	requireGapAt(t, db, start.UnixMilli())
}

func TestAGapThatCouldNotBeSavedIsSavedLater(t *testing.T) {
	d, db := idleDataDir(t)
	obstacle := filepath.Join(d.config().Dir, gapsName+".tmp")
	require.NoError(t, os.Mkdir(obstacle, 0o700))
	d.remove(t, "archive/*", 0)
	db.retainAll(t.Context())
	require.NoError(t, os.Remove(obstacle))
	db.retainAll(t.Context())
	closeDB(t, db)
	require.Equal(t, 1, d.requireLossesInGaps(t, reopenDB(t, d.config())))
}

// A repair fetches only the samples that a store does not return. The head's chunk files may still have the late
// samples of a lost block, but a crash discards these files.
func TestSamplesThatOutliveTheirBlockSurviveACrash(t *testing.T) {
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	d.write(t, db, 1, 0)
	d.write(t, db, 5, lateBy)
	require.NoError(t, cutLateOnly(t, engineOf(t, db)))
	d.write(t, db, 1, 2*lateBy)
	closeDB(t, db)
	d.remove(t, "0*", 0)
	db = reopenDB(t, d.config())
	require.NotEmpty(t, db.Status(acme).Gaps)
	crashed := reopenDB(t, d.clone(t).config())
	require.Equal(t, held(t, db, acme), held(t, crashed, acme))
}

func TestLateChunksAreSalvagedAfterALostWBLSegment(t *testing.T) {
	d := newDataDir(t)
	db := reopenDB(t, d.config())
	d.write(t, db, 1, 0)
	d.write(t, db, 100, lateBy) // three full chunks
	closeDB(t, db)
	db = reopenDB(t, d.config())
	d.write(t, db, 1, lateBy)
	closeDB(t, db)
	d.remove(t, "wbl/0*", 0)
	db = reopenDB(t, d.config())
	require.NotEmpty(t, db.Status(acme).Gaps)
	require.Greater(t, len(held(t, db, acme)[`{__name__="up"}`]), 96)
}
