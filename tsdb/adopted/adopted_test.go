package adopted

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

var (
	leaver = StoreID{1, 2, 3}
	acme   = tsdb.Key{Tenant: "acme", Incarnation: 7}
	start  = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
)

// sample is a test sample whose timestamp t is an offset from the test's start time.
type sample struct {
	series string
	t      time.Duration
	v      float64
	h      *histogram.Histogram
}

func (s sample) String() string {
	if s.h != nil {
		return fmt.Sprintf("%v %v", s.t, s.h.ToFloat(nil))
	}
	return fmt.Sprintf("%v %v", s.t, s.v)
}

// written holds the samples of three blocks: in-order, out-of-order, and future
// samples.
var written = [][]sample{
	{{series: "a", v: 1}, {series: "a", t: 5 * time.Millisecond, v: 2}, {series: "b", v: 7}, {series: "h", h: tsdbutil.GenerateTestHistogram(3)}},
	{{series: "a", t: -5 * time.Second, v: 3}},
	{{series: "b", t: 3 * time.Hour, v: 8}},
}

func writeBlocks(t *testing.T) []blockdir.Block {
	t.Helper()
	dir := t.TempDir()
	for _, samples := range written {
		w, err := promtsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, promtsdb.DefaultBlockDuration)
		require.NoError(t, err)
		app := w.AppenderV2(t.Context())
		for _, s := range samples {
			if _, err := app.Append(0, labels.FromStrings("__name__", s.series), 0, start.Add(s.t).UnixMilli(), s.v, s.h, nil, storage.AOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		committed := app.Commit()
		_, flushed := w.Flush(t.Context())
		require.NoError(t, errors.Join(committed, flushed, w.Close()))
	}
	blocks, err := tsdb.BlocksIn(dir)
	if err != nil || len(blocks) != len(written) {
		t.Fatalf("%d blocks: %v", len(blocks), err)
	}
	return blocks
}

// contents returns the samples of all test blocks, grouped by series.
func contents() map[string][]string {
	out := map[string][]string{}
	for _, block := range []int{1, 0, 2} { // block indexes in time order
		for _, s := range written[block] {
			out[s.series] = append(out[s.series], s.String())
		}
	}
	return out
}

// config returns a Config with its own block cache, which is closed when the test ends.
func config(t *testing.T, dir string) Config {
	t.Helper()
	cache := tsdb.NewBlockCache(oslimit.New())
	t.Cleanup(cache.Close)
	return Config{Dir: dir, Blocks: cache}
}

// openAt opens the stores in dir, with the clock set to the given offset from the test's start
// time.
func openAt(t *testing.T, dir string, now time.Duration) *Stores {
	t.Helper()
	cfg := config(t, dir)
	cfg.Now = func() time.Time { return start.Add(now) }
	return opened(t, cfg)
}

func opened(t *testing.T, cfg Config) *Stores {
	t.Helper()
	s := New(cfg)
	require.NoError(t, s.Open())
	t.Cleanup(func() { closeStores(t, s) })
	return s
}

func closeStores(t *testing.T, s *Stores) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// writeStore copies blocks into the departed node's store, as an older release did. If seal is not
// nil, the blocks are listed in it.
func writeStore(t *testing.T, dir string, seal *Seal, blocks ...blockdir.Block) {
	t.Helper()
	dir = filepath.Join(dir, leaver.String())
	tenant := SealedTenant{Tenant: acme.Tenant, Incarnation: acme.Incarnation}
	for _, b := range blocks {
		require.NoError(t, os.CopyFS(filepath.Join(dir, acme.String(), b.ULID.String()), os.DirFS(b.Dir)))
		tenant.Blocks = append(tenant.Blocks, SealedBlock{b.ULID, b.MinTime, b.MaxTime})
	}
	if seal != nil {
		seal.Tenants = append(seal.Tenants, tenant)
		require.NoError(t, writeSeal(dir, seal))
	}
}

// held returns all samples of the test tenant in the departed node's store.
func held(t *testing.T, s *Stores) map[string][]string {
	t.Helper()
	q, err := s.ChunkQuerier(leaver, acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	return samplesOf(t, q)
}

func samplesOf(t *testing.T, q storage.ChunkQuerier) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		name := set.At().Labels().Get("__name__")
		for it := set.At().Iterator(nil); it.Next(); {
			c := it.At().Chunk.Iterator(nil)
			for kind := c.Next(); kind != chunkenc.ValNone; kind = c.Next() {
				one := sample{t: time.UnixMilli(c.AtT()).Sub(start)}
				if kind == chunkenc.ValHistogram {
					_, one.h = c.AtHistogram(nil)
				} else {
					_, one.v = c.At()
				}
				out[name] = append(out[name], one.String())
			}
		}
	}
	if set.Err() != nil {
		t.Fatal(set.Err())
	}
	return out
}

func sameSamples(a, b map[string][]string) bool { return maps.EqualFunc(a, b, slices.Equal) }

// An interrupted transfer of a departed node's store has left a complete block, a damaged block, a
// partial block and no seal.json.
func TestAnUnfinishedTransferIsNotRead(t *testing.T) {
	dir, blocks := t.TempDir(), writeBlocks(t)
	writeStore(t, dir, nil, blocks...)
	folder := filepath.Join(dir, leaver.String(), acme.String())
	require.NoError(t, os.Truncate(filepath.Join(folder, blocks[1].ULID.String(), "index"), 10))
	last := filepath.Join(folder, blocks[2].ULID.String())
	require.NoError(t, os.Rename(last, last+".part"))
	a := openAt(t, dir, 0)
	require.Empty(t, held(t, a))
	require.False(t, a.Status(leaver, acme).Replayed)
	left, err := os.ReadDir(folder)
	require.NoError(t, err)
	require.Len(t, left, 1)
	require.NoError(t, a.Drop(leaver))
	require.NoDirExists(t, filepath.Dir(folder))
}

// The test simulates a departed node's store whose rebuild from other replicas was interrupted. The
// newest time range has been fetched. An older block has been written too, but is not yet in the
// store's block list (seal.json).
func TestAnUnfinishedRebuildIsReadWithItsGaps(t *testing.T) {
	dir, blocks := t.TempDir(), writeBlocks(t)
	missing := []tsdb.Gap{{Maxt: start.Add(time.Hour).UnixMilli()}}
	writeStore(t, dir, nil, blocks[0])
	writeStore(t, dir, &Seal{Custody: 5, Fetching: missing}, blocks[2])
	a := openAt(t, dir, 0)
	require.Equal(t, map[string][]string{"b": {written[2][0].String()}}, held(t, a))
	require.Equal(t, missing[0].Maxt, a.Sealed(leaver).LacksBefore())
	require.NoError(t, a.Expire(func(tsdb.Key) (time.Duration, bool) { return 0, true }))
	for _, key := range []tsdb.Key{acme, {Tenant: "other", Incarnation: 8}} {
		require.Equal(t, missing, a.Status(leaver, key).Gaps)
	}
}

// sealed opens a Stores that contains one completely transferred store, and returns it
// with the store's blocks.
func sealed(t *testing.T, dir string) (*Stores, []blockdir.Block) {
	t.Helper()
	blocks := writeBlocks(t)
	writeStore(t, dir, &Seal{Custody: 5}, blocks...)
	return openAt(t, dir, 0), blocks
}

func TestAdoptedBlocksExpire(t *testing.T) {
	dir := t.TempDir()
	a, blocks := sealed(t, dir)
	closeStores(t, a)
	a = openAt(t, dir, 50*time.Hour)
	retention := func(d time.Duration, over bool) func(tsdb.Key) (time.Duration, bool) {
		return func(tsdb.Key) (time.Duration, bool) { return d, over }
	}
	onDisk := func() int {
		left, err := tsdb.BlocksIn(a.Path(leaver, acme))
		require.NoError(t, err)
		return len(left)
	}
	if err := a.Expire(retention(0, false)); err != nil || onDisk() != len(blocks) {
		t.Fatalf("without a retention: %d left (%v)", onDisk(), err)
	}
	// Only the block with the future sample is kept, because its time range ends three hours later and has
	// not expired yet.
	if err := a.Expire(retention(48*time.Hour, false)); err != nil || onDisk() != 1 {
		t.Fatalf("after two days: %d left (%v)", onDisk(), err)
	}
	if st := a.Status(leaver, acme); !st.Replayed || len(st.Gaps) > 0 {
		t.Fatalf("what has expired is no gap: %+v", st)
	}
	if got := held(t, a); len(got["a"]) != 0 || len(got["b"]) != 1 {
		t.Fatalf("%v", got)
	}
	if err := a.Expire(retention(0, true)); err != nil || onDisk() != 0 {
		t.Fatalf("a deleted tenant: %d left (%v)", onDisk(), err)
	}
	if st := a.Status(leaver, acme); !st.Replayed || len(st.Gaps) > 0 {
		t.Fatalf("%+v", st)
	}
}

func TestABlockThatCannotBeReadIsAGap(t *testing.T) {
	dir := t.TempDir()
	a, blocks := sealed(t, dir)
	closeStores(t, a)
	index := filepath.Join(a.Path(leaver, acme), blocks[0].ULID.String(), "index")
	require.NoError(t, os.Truncate(index, 10))
	// Simulate crash leftovers: a partly removed block, a partly transferred block, and a block
	// that seal.json does not list.
	for _, name := range []string{ulid.Make().String() + durable.RemovedSuffix, ulid.Make().String() + partSuffix, ulid.Make().String()} {
		require.NoError(t, os.Mkdir(filepath.Join(a.Path(leaver, acme), name), 0o700))
	}
	a = openAt(t, dir, 0)
	st := a.Status(leaver, acme)
	if !st.Replayed || len(st.Gaps) != 1 || st.Gaps[0].Mint != blocks[0].MinTime {
		t.Fatalf("%+v, want a gap from %d", st, blocks[0].MinTime)
	}
	left, err := os.ReadDir(a.Path(leaver, acme))
	if err != nil || len(left) != len(blocks) {
		t.Fatalf("%v: %v", left, err)
	}
	require.NoError(t, a.Drop(leaver))
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 || len(a.StoreIDs()) != 0 {
		t.Fatalf("after a drop: %v, %v", left, err)
	}
}

// A query that was opened before its store is dropped still reads all samples.
func TestAQueryOutlivesTheDropOfItsStore(t *testing.T) {
	a, _ := sealed(t, t.TempDir())
	q, err := a.ChunkQuerier(leaver, acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	require.NoError(t, a.Drop(leaver))
	if n := len(a.StoreIDs()); n != 0 {
		t.Fatalf("%d stores are listed", n)
	}
	if got := samplesOf(t, q); !sameSamples(contents(), got) {
		t.Fatalf("read %v", got)
	}
	require.NoError(t, q.Close())
}
