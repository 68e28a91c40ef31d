package tsdb

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// changeFile replaces the content of a block's file.
func changeFile(name string, change func([]byte) []byte) func(dir string) error {
	return func(dir string) error {
		path := filepath.Join(dir, name)
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(path, change(b), 0o600)
	}
}

// damages lists the ways in which power failures, disks and operators can corrupt a block.
var damages = map[string]func(dir string) error{
	"empty index":         changeFile(blockdir.IndexName, func([]byte) []byte { return nil }),
	"cut index":           changeFile(blockdir.IndexName, func(b []byte) []byte { return b[:len(b)/2] }),
	"index of zeroes":     changeFile(blockdir.IndexName, func(b []byte) []byte { return make([]byte, len(b)) }),
	"missing index":       func(dir string) error { return os.Remove(filepath.Join(dir, blockdir.IndexName)) },
	"changed chunk":       changeFile("chunks/000001", func(b []byte) []byte { b[len(b)-1] ^= 1; return b }),
	"empty chunks":        changeFile("chunks/000001", func([]byte) []byte { return nil }),
	"cut chunks":          changeFile("chunks/000001", func(b []byte) []byte { return b[:9] }),
	"missing chunks file": func(dir string) error { return os.Remove(filepath.Join(dir, "chunks/000001")) },
	"missing chunks":      func(dir string) error { return os.RemoveAll(filepath.Join(dir, blockdir.ChunksName)) },
	"broken meta.json":    changeFile(blockdir.MetaName, func(b []byte) []byte { return b[:len(b)/2] }),
	"missing meta.json":   func(dir string) error { return os.Remove(filepath.Join(dir, blockdir.MetaName)) },
	"broken tombstones":   func(dir string) error { return os.WriteFile(filepath.Join(dir, "tombstones"), []byte("no"), 0o600) },
	"empty folder":        func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)) },
}

// readUp returns the values of the test tenant's series "up".
func readUp(t testing.TB, db *DB) (values []float64, err error) {
	t.Helper()
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	for set.Next() {
		all := set.At().Iterator(nil)
		for all.Next() {
			it := all.At().Chunk.Iterator(nil)
			for it.Next() == chunkenc.ValFloat {
				_, v := it.At()
				values = append(values, v)
			}
		}
		if all.Err() != nil {
			return nil, all.Err()
		}
	}
	return values, set.Err()
}

// sixWindows writes the values 0 to 5 of the series "up" to six blocks and closes the DB. The last
// block is in the TSDB's directory, and the rest are archived.
func sixWindows(t testing.TB, c *clock) (Config, []sample, []blockdir.Block) {
	t.Helper()
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	want := windows(t, db, c, 6, 10*time.Second)
	blocks, err := BlocksIn(db.Path(acme))
	require.NoError(t, err)
	require.Len(t, blocks, 6)
	closeDB(t, db)
	return cfg, want, blocks
}

// A damaged block makes only its own samples unavailable. Other blocks are still read, and appends
// and compaction continue.
func TestADamagedBlockIsSetAsideAlone(t *testing.T) {
	testkit.Long(t)
	written := newClock(start)
	template, samples, blocks := sixWindows(t, written)
	for name, damage := range damages {
		for at, place := range map[int]string{2: "archived", 5: "young"} {
			t.Run(name+", "+place, func(t *testing.T) {
				c, cfg := newClock(written.now()), template
				cfg.Dir, cfg.Now = t.TempDir(), c.now
				require.NoError(t, os.CopyFS(cfg.Dir, os.DirFS(template.Dir)))
				block, err := filepath.Rel(template.Dir, blocks[at].Dir)
				require.NoError(t, err)
				require.NoError(t, damage(filepath.Join(cfg.Dir, block)))
				db := reopenDB(t, cfg)
				mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 6}}})
				want := []float64{0, 1, 2, 3, 4, 5, 6}
				want = slices.Delete(want, at, at+1)
				testkit.Until(t, "the other blocks are read", func() bool { // retry, because the query that discovers a checksum mismatch fails
					got, err := readUp(t, db)
					return err == nil && slices.Equal(got, want)
				})
				requireGapAt(t, db, samples[at].t)
				listed := db.DamagedBlocks()
				require.Len(t, listed, 1)
				require.Equal(t, blocks[at].ULID, listed[0].Block)
				require.Equal(t, "acme", listed[0].Tenant)
				require.NotEmpty(t, listed[0].Cause)
				testkit.Until(t, "its folder is renamed", func() bool { return exists(listed[0].Folder) })
				left, err := BlocksIn(db.Path(acme))
				require.NoError(t, err)
				require.Len(t, left, 5)

				c.advance(time.Minute)
				db.cutDue(t.Context())
				left, err = BlocksIn(db.Path(acme))
				require.NoError(t, err)
				require.Len(t, left, 6, "the tenant is cut")
				closeDB(t, db)
				db = reopenDB(t, cfg)
				requireGapAt(t, db, samples[at].t)
				require.Equal(t, listed, db.DamagedBlocks())
			})
		}
	}
}

func requireGapAt(t testing.TB, db *DB, at int64) {
	t.Helper()
	gaps := db.Status(acme).Gaps
	require.True(t, slices.ContainsFunc(gaps, func(g Gap) bool { return g.Mint <= at && at <= g.Maxt }), "no gap at %d: %v", at, gaps)
}

// The last block of an idle tenant is read without opening its TSDB.
func TestADamagedBlockOfAClosedTenantIsSetAside(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	samples := windows(t, db, c, 3, 10*time.Second)
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	require.False(t, isOpen(t, db))
	blocks, err := BlocksIn(db.Path(acme))
	require.NoError(t, err)
	require.NoError(t, damages["empty index"](blocks[2].Dir))
	got, err := readUp(t, db)
	require.NoError(t, err)
	require.Equal(t, []float64{0, 1}, got)
	requireGapAt(t, db, samples[2].t)
}

// A block is valid without a tombstones file, and unrelated files in it are ignored.
func TestABlockWithoutTombstonesIsWhole(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg, _, blocks := sixWindows(t, c)
	for _, b := range blocks {
		require.NoError(t, os.RemoveAll(filepath.Join(b.Dir, "tombstones")))
		require.NoError(t, os.WriteFile(filepath.Join(b.Dir, "chunks/notes~"), nil, 0o600))
		_, err := blockdir.Check(t.Context(), b.Dir, b.ULID)
		require.NoError(t, err)
	}
	db := reopenDB(t, cfg)
	got, err := readUp(t, db)
	require.NoError(t, err)
	require.Len(t, got, 6)
	require.Empty(t, db.DamagedBlocks())
}

// An operating system error while reading a block does not mean that the block is damaged.
func TestWhatTheSystemRefusesIsNoDamage(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg, _, blocks := sixWindows(t, c)
	index := filepath.Join(blocks[2].Dir, blockdir.IndexName)
	require.NoError(t, os.Rename(index, index+".kept"))
	require.NoError(t, os.Symlink(index, index)) // a symlink loop causes ELOOP
	db := reopenDB(t, cfg)
	_, err := readUp(t, db)
	require.Error(t, err)
	require.Empty(t, db.DamagedBlocks())
	require.NoError(t, errors.Join(os.Remove(index), os.Rename(index+".kept", index)))
	got, err := readUp(t, db)
	require.NoError(t, err)
	require.Len(t, got, 6)
	require.Empty(t, db.Status(acme).Gaps)
}

// An operator may restore an intact copy of a damaged block, or delete the damaged block.
func TestADamagedBlockCanBePutBackOrDeleted(t *testing.T) {
	testkit.Long(t)
	for _, at := range []int{2, 5} {
		t.Run(fmt.Sprint(at), func(t *testing.T) {
			c := newClock(start)
			cfg, samples, blocks := sixWindows(t, c)
			whole, err := os.ReadFile(filepath.Join(blocks[at].Dir, blockdir.IndexName))
			require.NoError(t, err)
			require.NoError(t, damages["empty index"](blocks[at].Dir))
			db := reopenDB(t, cfg)
			_, err = readUp(t, db)
			require.NoError(t, err)
			folder := db.DamagedBlocks()[0].Folder
			closeDB(t, db)

			require.NoError(t, os.WriteFile(filepath.Join(folder, blockdir.IndexName), whole, 0o600))
			require.NoError(t, os.Rename(folder, blocks[at].Dir))
			db = reopenDB(t, cfg)
			got, err := readUp(t, db)
			require.NoError(t, err)
			require.Len(t, got, 6)
			require.Empty(t, db.DamagedBlocks())
			require.Empty(t, db.Status(acme).Gaps)
			closeDB(t, db)

			require.NoError(t, damages["empty index"](blocks[at].Dir))
			db = reopenDB(t, cfg)
			_, err = readUp(t, db)
			require.NoError(t, err)
			require.NoError(t, os.RemoveAll(db.DamagedBlocks()[0].Folder))
			db.retainAll(t.Context())
			require.Empty(t, db.DamagedBlocks())
			requireGapAt(t, db, samples[at].t) // the damaged block's samples still count as missing after it is deleted
			db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
			c.advance(time.Hour)
			db.retainAll(t.Context())
			require.Empty(t, db.Status(acme).Gaps, "what has expired is no gap")
		})
	}
}

// Retention deletes only intact blocks.
func TestADamagedBlockIsNeverDeleted(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg, _, blocks := sixWindows(t, c)
	require.NoError(t, damages["missing index"](blocks[2].Dir))
	db := reopenDB(t, cfg)
	_, err := readUp(t, db)
	require.NoError(t, err)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	c.advance(time.Hour)
	for range 2 {
		db.retainAll(t.Context())
	}
	require.Empty(t, blocksOf(t, db))
	listed := db.DamagedBlocks()
	require.Len(t, listed, 1)
	require.DirExists(t, listed[0].Folder)
}

// When it reloads after a compaction, the TSDB silently skips a block without a valid meta.json.
func TestABlockThatIsDamagedWhileItIsOpenIsAGap(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg, samples, blocks := sixWindows(t, c)
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 6}}})
	require.NoError(t, damages["broken meta.json"](blocks[5].Dir))
	c.advance(time.Minute)
	db.cutDue(t.Context())
	got, err := readUp(t, db)
	require.NoError(t, err)
	require.Equal(t, []float64{0, 1, 2, 3, 4, 6}, got)
	requireGapAt(t, db, samples[5].t)
	require.Len(t, db.DamagedBlocks(), 1)
}

// WAL replay skips samples that are older than the last compaction, even if the block that the
// compaction wrote is gone. The TSDB must therefore keep treating such samples as out of order, even
// if one of them is the first to arrive after a restart.
func TestLateSamplesSurviveRestartsWithoutTheLastBlock(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg, _, blocks := sixWindows(t, c)
	require.NoError(t, damages["empty index"](blocks[5].Dir))
	db := reopenDB(t, cfg)
	late := []sample{{blocks[5].MaxTime - 9000, 1}, {blocks[5].MaxTime - 5000, 2}}
	for _, s := range late {
		mustStore(t, db, series{metric("late"), []sample{s}})
		require.NoError(t, db.Cut(t.Context(), acme))
	}
	late = append(late, sample{blocks[5].MaxTime - 2000, 3})
	mustStore(t, db, series{metric("late"), late[2:]})
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="late"}`, late...)
}
