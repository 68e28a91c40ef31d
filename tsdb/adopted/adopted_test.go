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

// sample is one of a series; t is after start.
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

// written are samples by block: one in order, one of late samples, one of the future.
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

// contents are the samples that written has, by series.
func contents() map[string][]string {
	out := map[string][]string{}
	for _, block := range []int{1, 0, 2} { // by time
		for _, s := range written[block] {
			out[s.series] = append(out[s.series], s.String())
		}
	}
	return out
}

// config has a cache of its own, which is closed with the test.
func config(t *testing.T, dir string) Config {
	t.Helper()
	cache := tsdb.NewBlockCache(oslimit.New())
	t.Cleanup(cache.Close)
	return Config{Dir: dir, Blocks: cache}
}

// openAt opens the stores in dir; now is the time after start.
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

var errCut = errors.New("cut off")

// send transfers a block; change may change a piece, or end the transfer.
func send(s *Stores, b blockdir.Block, change func(file int, piece []byte) error) error {
	files, err := b.Files()
	if err != nil {
		return err
	}
	for i, f := range files {
		if files[i].Checksum, err = b.Checksum(f); err != nil {
			return err
		}
	}
	transfer, complete, err := s.Receive(leaver, acme, b.ULID, files)
	if err != nil || complete {
		return err
	}
	defer transfer.Close()
	for i, f := range files {
		if err := sendFile(transfer, b, i, f, change); err != nil {
			return err
		}
	}
	return transfer.Finish()
}

func sendFile(transfer *Transfer, b blockdir.Block, i int, f blockdir.File, change func(int, []byte) error) error {
	data, err := os.ReadFile(filepath.Join(b.Dir, filepath.FromSlash(f.Path)))
	if err != nil {
		return err
	}
	for at := int64(0); at < f.Size || f.Size == 0 && at == 0; at += 100 {
		piece := data[at:min(at+100, f.Size)]
		if err := change(i, piece); err != nil {
			return err
		}
		if err := transfer.Write(i, at, piece); err != nil || f.Size == 0 {
			return err
		}
	}
	return nil
}

func unchanged(int, []byte) error { return nil }

func sealOf(blocks []blockdir.Block) Seal {
	t := SealedTenant{Tenant: acme.Tenant, Incarnation: acme.Incarnation}
	for _, b := range blocks {
		t.Blocks = append(t.Blocks, SealedBlock{ULID: b.ULID})
	}
	return Seal{Custody: 5, Tenants: []SealedTenant{t}}
}

// held reads all samples of the leaver's tenant.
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

// TestABlockIsReadOnlyWhenItIsComplete ends the transfer, and the receiver's process, at every
// file. Samples can be read when all blocks have arrived and are sealed.
func TestABlockIsReadOnlyWhenItIsComplete(t *testing.T) {
	blocks := writeBlocks(t)
	dir := filepath.Join(t.TempDir(), "adopted")
	for _, b := range blocks {
		files, err := b.Files()
		require.NoError(t, err)
		for stop := range files {
			a := openAt(t, dir, 0)
			err := send(a, b, func(file int, _ []byte) error {
				if file == stop {
					return errCut
				}
				return nil
			})
			if !errors.Is(err, errCut) {
				t.Fatalf("cut at %s: %v", files[stop].Path, err)
			}
			if missing, err := a.Seal(leaver, sealOf(blocks)); err != nil || len(missing) == 0 {
				t.Fatalf("sealed without %v: %v", b.ULID, err)
			}
			if got := held(t, a); len(got) != 0 || a.Status(leaver, acme).Replayed {
				t.Fatalf("cut at %s, and it shows %v", files[stop].Path, got)
			}
			closeStores(t, a)
		}
		a := openAt(t, dir, 0)
		require.NoError(t, send(a, b, unchanged))
		if err := send(a, b, func(int, []byte) error { return errCut }); err != nil {
			t.Fatalf("a complete block was requested again: %v", err)
		}
		closeStores(t, a)
	}
	a := openAt(t, dir, 0)
	for range 2 {
		if missing, err := a.Seal(leaver, sealOf(blocks)); err != nil || len(missing) > 0 {
			t.Fatalf("missing %v: %v", missing, err)
		}
	}
	closeStores(t, a)
	a = openAt(t, dir, 0)
	if got, want := held(t, a), contents(); !sameSamples(want, got) {
		t.Fatalf("holds %v, want %v", got, want)
	}
	if st := a.Status(leaver, acme); !st.Replayed || len(st.Gaps) > 0 || a.Sealed(leaver).Custody != 5 {
		t.Fatalf("%+v", st)
	}
}

func TestACorruptBlockIsRefusedAndSentAgain(t *testing.T) {
	blocks := writeBlocks(t)
	a := openAt(t, t.TempDir(), 0)
	for i := range 2 { // the chunks, the index
		changed := false
		err := send(a, blocks[i], func(file int, p []byte) error {
			if file == i && !changed {
				changed = true
				p[len(p)/2] ^= 1
			}
			return nil
		})
		if !errors.Is(err, ErrCorrupt) {
			t.Fatalf("a corrupt file %d: %v", i, err)
		}
	}
	if len(a.Keys(leaver)) != 0 {
		t.Fatal("a corrupt block is listed")
	}
	for _, b := range blocks {
		require.NoError(t, send(a, b, unchanged))
	}
	if got := len(a.Keys(leaver)); got != 1 {
		t.Fatalf("blocks of %d tenants", got)
	}
}

func TestAnOfferNamesABlockAndNothingElse(t *testing.T) {
	a := openAt(t, t.TempDir(), 0)
	good := []blockdir.File{{Path: "index"}, {Path: "meta.json"}}
	for name, files := range map[string][]blockdir.File{
		"a path that leads out": append(good, blockdir.File{Path: "../../x"}),
		"a path in chunks":      append(good, blockdir.File{Path: "chunks/../x"}),
		"a file twice":          append(good, blockdir.File{Path: "index"}),
		"no index":              {{Path: "meta.json"}},
		"a negative size":       append(good, blockdir.File{Path: "tombstones", Size: -1}),
		"a size beyond all":     append(good, blockdir.File{Path: "tombstones", Size: 1 << 62}),
	} {
		if _, _, err := a.Receive(leaver, acme, ulid.Make(), files); !errors.Is(err, ErrBadOffer) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, _, err := a.Receive(leaver, tsdb.Key{Tenant: "../x", Incarnation: 1}, ulid.Make(), good); !errors.Is(err, ErrBadOffer) {
		t.Errorf("a tenant that leads out: %v", err)
	}
	id := ulid.Make()
	transfer, _, err := a.Receive(leaver, acme, id, good)
	require.NoError(t, err)
	if _, _, err := a.Receive(leaver, acme, id, good); !errors.Is(err, ErrReceiving) {
		t.Errorf("sent twice at once: %v", err)
	}
	if err := transfer.Write(0, 0, []byte("more")); !errors.Is(err, ErrBadOffer) {
		t.Errorf("more than was offered: %v", err)
	}
	require.NoError(t, transfer.Close())
}

// TestQueriesDoNotWaitForTheDisk looks at the lock of the queries whenever the disk is asked
// for space.
func TestQueriesDoNotWaitForTheDisk(t *testing.T) {
	var a *Stores
	asked, locked := 0, 0
	cfg := config(t, t.TempDir())
	cfg.CheckSpace = func(string, int64) error {
		asked++
		if a.mu.TryRLock() {
			a.mu.RUnlock()
		} else {
			locked++
		}
		return nil
	}
	a = opened(t, cfg)
	transfer, _, err := a.Receive(leaver, acme, ulid.Make(), []blockdir.File{{Path: "index"}, {Path: "meta.json"}})
	require.NoError(t, err)
	if asked == 0 || locked > 0 {
		t.Errorf("queries wait %d of %d times", locked, asked)
	}
	require.NoError(t, transfer.Close())
}

// TestABlockWithoutSpaceIsReceivedLater: the transfer that failed does not block the next one.
func TestABlockWithoutSpaceIsReceivedLater(t *testing.T) {
	full := errors.New("full")
	var space error
	cfg := config(t, t.TempDir())
	cfg.CheckSpace = func(string, int64) error { return space }
	a := opened(t, cfg)
	id, files := ulid.Make(), []blockdir.File{{Path: "index"}, {Path: "meta.json"}}
	space = full
	if _, _, err := a.Receive(leaver, acme, id, files); !errors.Is(err, full) {
		t.Fatalf("error %v", err)
	}
	space = nil
	transfer, _, err := a.Receive(leaver, acme, id, files)
	require.NoError(t, err)
	require.NoError(t, transfer.Close())
}

// sealed opens stores with the sealed blocks of one.
func sealed(t *testing.T, dir string) (*Stores, []blockdir.Block) {
	t.Helper()
	blocks := writeBlocks(t)
	a := openAt(t, dir, 0)
	for _, b := range blocks {
		require.NoError(t, send(a, b, unchanged))
	}
	if missing, err := a.Seal(leaver, sealOf(blocks)); err != nil || len(missing) > 0 {
		t.Fatal(missing, err)
	}
	return a, blocks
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
	// The last window is the future's, three hours later.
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
	// What a crash left of a removal, of a transfer, and of a block that the seal does not
	// name.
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
	require.NoError(t, a.Drop(leaver, nil))
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 || len(a.StoreIDs()) != 0 {
		t.Fatalf("after a drop: %v, %v", left, err)
	}
}

// TestAQueryOutlivesTheDropOfItsStore: it reads all samples.
func TestAQueryOutlivesTheDropOfItsStore(t *testing.T) {
	a, _ := sealed(t, t.TempDir())
	q, err := a.ChunkQuerier(leaver, acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	require.NoError(t, a.Drop(leaver, nil))
	if n := len(a.StoreIDs()); n != 0 {
		t.Fatalf("%d stores are listed", n)
	}
	if got := samplesOf(t, q); !sameSamples(contents(), got) {
		t.Fatalf("read %v", got)
	}
	require.NoError(t, q.Close())
}
