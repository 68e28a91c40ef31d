package tsdb

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

// The tests in this file check behavior of the Prometheus TSDB that its API does not promise.
// UPGRADE-PROMETHEUS.md lists all such assumptions.

// openPrometheus opens a Prometheus TSDB in dir with this package's options, modified by the given
// function.
func openPrometheus(t *testing.T, dir string, change func(*promtsdb.Options)) *promtsdb.DB {
	t.Helper()
	cfg := Config{}.withDefaults()
	o := engineOptions(&cfg)
	change(o)
	db, err := promtsdb.Open(dir, nil, nil, o, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

var errBlockWrite = errors.New("injected block write failure")

// failingCompactor fails every block write.
type failingCompactor struct{ promtsdb.Compactor }

func (failingCompactor) Write(string, promtsdb.BlockReader, int64, int64, *promtsdb.BlockMeta) ([]ulid.ULID, error) {
	return nil, errBlockWrite
}

// An eviction recognizes a failed block write by its error text, and then continues to use the WAL.
func TestPrometheusBlockWriteError(t *testing.T) {
	db := openPrometheus(t, t.TempDir(), func(o *promtsdb.Options) {
		o.NewCompactorFunc = func(context.Context, prometheus.Registerer, *slog.Logger, []int64, chunkenc.Pool, *promtsdb.Options) (promtsdb.Compactor, error) {
			return failingCompactor{}, nil
		}
	})
	naively(t, db, storage.AOptions{}, hosts(3, start.UnixMilli(), 1)...)
	sel, err := selectSeries(t.Context(), db.Head(), everything)
	require.NoError(t, err)
	before := fileSizes(t, db.Dir())

	err = db.CompactSelectedSeries(sel.refs)
	require.ErrorIs(t, err, errBlockWrite)
	require.True(t, strings.HasPrefix(err.Error(), msgBlockFailed), "error %q does not start with %q", err, msgBlockFailed)
	require.Zero(t, countMissing(db.Head(), sel.refs))
	require.Equal(t, before, fileSizes(t, db.Dir()), "the WAL must be unchanged")
}

// fileSizes returns the sizes of the WAL segments and head chunk files in a TSDB directory, by path.
func fileSizes(t *testing.T, dir string) map[string]int64 {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*", "0*"))
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	sizes := map[string]int64{}
	for _, path := range paths {
		info, err := os.Stat(path)
		require.NoError(t, err)
		sizes[path] = info.Size()
	}
	return sizes
}

// The TSDB panics if it cannot write full chunks while it closes. The panic can be recovered only
// if it occurs in the caller's goroutine.
func TestPrometheusPanicInClose(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	db := New(cfg)
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	db.mapAll() // m-mapping the full chunks creates a head chunk file
	repair := breakLog(t, filepath.Join(db.Path(acme), chunksName))
	mustStore(t, db, noisy(base+4_000, 800)...) // write more chunks than fit in the chunk file's write buffer
	want := held(t, db, acme)

	require.ErrorContains(t, db.Close(), "close TSDB: ")
	repair()
	unclosed = append(unclosed, goleak.IgnoreCurrent())
	sameHeld(t, reopenDB(t, cfg), want)
}

// deletionHook is a series lifecycle callback that calls a function in PostDeletion.
type deletionHook func()

func (deletionHook) PreCreation(labels.Labels) error { return nil }
func (deletionHook) PostCreation(labels.Labels)      {}

func (h deletionHook) PostDeletion(map[chunks.HeadSeriesRef]labels.Labels) { h() }

// stoppedCounter blocks in PostDeletion to keep an abandoned engine from removing head files. A head
// compaction must therefore call PostDeletion before it removes any file, even if it deletes no series.
func TestPrometheusCallbackOrder(t *testing.T) {
	dir, base := t.TempDir(), start.UnixMilli()
	db := openPrometheus(t, dir, func(*promtsdb.Options) {})
	naively(t, db, storage.AOptions{}, noisy(base, 400)[0])
	require.NoError(t, db.Close()) // close the TSDB first, because it never removes the chunk file that it is writing

	var atCallback map[string]int64
	db = openPrometheus(t, dir, func(o *promtsdb.Options) {
		o.SeriesLifecycleCallback = deletionHook(func() {
			if atCallback == nil {
				atCallback = fileSizes(t, dir)
			}
		})
	})
	end := base + 2*time.Hour.Milliseconds()
	naively(t, db, storage.AOptions{}, noisy(end, 1)[0]) // a newer sample keeps the series in the head after the compaction
	before := fileSizes(t, dir)
	atCallback = nil

	require.NoError(t, db.CompactHead(promtsdb.NewRangeHead(db.Head(), base, end-1)))
	require.EqualValues(t, 1, db.Head().NumSeries())
	chunkFile := filepath.Join(dir, chunksName, "000001")
	require.Contains(t, before, chunkFile)
	require.NoFileExists(t, chunkFile)
	require.Equal(t, before, atCallback)
}

// The TSDB counts out-of-order floats and histograms in one metric, under different label values.
func TestPrometheusOutOfOrderMetric(t *testing.T) {
	db, at := openDB(t), start.UnixMilli()
	for _, at := range []int64{at, at - 1000} {
		mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
		mustPut(t, db, histogramsOf("h", histogramSample{t: at, h: ints(1)}))
	}
	require.EqualValues(t, 2, db.LateSamples())
}

// Series are counted by slot using Labels.Hash, but are routed by the xxhash64 of their canonical
// label bytes. Both must be the same hash.
func TestPrometheusLabelLayout(t *testing.T) {
	for _, size := range []int{1, 254, 255, 1 << 16} { // the length prefix grows at 255 bytes
		value := strings.Repeat("v", size)
		ls, raw := labels.FromStrings(model.MetricNameLabel, "m", "x", value), metric("m", "x", value)
		require.Equal(t, raw, LabelBytes(ls))
		require.Equal(t, value, viewLabels(raw).Get("x"))
		require.Equal(t, xxhash.Sum64(raw), ls.Hash())
	}
}

// The query code depends on the concrete types of the values that the TSDB returns or passes to
// callbacks. If such a type changes, queries silently stop using their caches and stop counting the
// readers of blocks.
func TestPrometheusConcreteTypes(t *testing.T) {
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, hosts(50, base, 1)...)
	require.NoError(t, db.Cut(t.Context(), acme))
	mustStore(t, db, hosts(50, base+4*time.Hour.Milliseconds(), 1)...)
	e := engineOf(t, db)

	blocks, head, err := e.reads.open(e.db, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	require.NoError(t, errors.Join(closeAll(blocks), head.Close()))
	require.Len(t, blocks, 1, "a block must be passed as a *tsdb.Block")

	blocks, head, err = e.reads.open(e.db, e.db.Blocks()[0].MaxTime(), math.MaxInt64)
	require.NoError(t, err)
	require.NoError(t, errors.Join(closeAll(blocks), head.Close()))
	q, ok := head.(*headQuerier)
	require.True(t, ok)
	require.IsType(t, inOrderPart{}, q.ChunkQuerier, "the head must be passed as a *tsdb.RangeHead, and its querier returned unwrapped")

	ix, err := e.db.Blocks()[0].Index()
	require.NoError(t, err)
	defer ix.Close()
	var known knownPostings
	_, err = known.read(t.Context(), ix, model.MetricNameLabel, "up")
	require.NoError(t, err)
	require.Len(t, known.lists, 1, "decoded postings must be returned unwrapped")

	app := e.db.AppenderV2(t.Context())
	require.NoError(t, app.Rollback())
	require.Implements(t, (*storage.GetRef)(nil), app)
	require.Implements(t, (*storage.ExemplarAppenderV2)(nil), app)
}

func withLateSamples(o *promtsdb.Options) { o.OutOfOrderTimeWindow = (24 * time.Hour).Milliseconds() }

// raiseMinValidTime relies on the head storing a sample below its minimum valid time out of order,
// even if it is the newest sample of its series.
func TestPrometheusMinValidTime(t *testing.T) {
	db := openPrometheus(t, t.TempDir(), withLateSamples)
	first := start.UnixMilli()
	naively(t, db, storage.AOptions{}, hosts(1, first, 1)...)

	e := &engine{db: db, writing: make(chan struct{}, 1)}
	e.raiseMinValidTime(first + 2000)
	require.Equal(t, 1, naively(t, db, storage.AOptions{}, hosts(1, first+1000, 2)...))
	require.Equal(t, first, db.Head().MaxTime(), "the in-order head must be unchanged")
	require.Equal(t, first+1000, db.Head().MinOOOTime())
}

// dropOldChunks relies on recognizing out-of-order chunks in the head chunk files, and on the TSDB
// rebuilding all chunks from the WAL and the WBL, although the WBL has markers for the removed ones.
func TestPrometheusRebuildsHeadChunks(t *testing.T) {
	const each = 500 // number of in-order samples, and also of out-of-order samples; enough to fill several chunks
	dir, cfg := t.TempDir(), Config{}.withDefaults()
	o := engineOptions(&cfg)
	withLateSamples(o)
	db, err := promtsdb.Open(dir, nil, nil, o, nil)
	require.NoError(t, err)
	for _, from := range []int64{start.UnixMilli(), start.UnixMilli() - each} {
		for i := range int64(each) {
			naively(t, db, storage.AOptions{}, hosts(1, from+i, float64(i))...)
		}
	}
	require.NoError(t, db.Close())
	require.True(t, hasLateChunks(filepath.Join(dir, chunksName)))

	require.NoError(t, dropOldChunks(dir, false, true))
	require.NoDirExists(t, filepath.Join(dir, chunksName))
	q, err := openPrometheus(t, dir, withLateSamples).Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "i", "0"))
	require.True(t, set.Next())
	all, err := storage.ExpandSamples(set.At().Iterator(nil), nil)
	require.NoError(t, err)
	require.Len(t, all, 2*each)
}
