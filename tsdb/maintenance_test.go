package tsdb

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

const (
	busySeries  = 2400
	busyWriters = 3
)

// busyBed is a DB whose series are written while the test runs a maintenance operation.
type busyBed struct {
	t         *testing.T
	db        *DB
	cfg       Config
	clock     *clock
	random    *rand.Rand
	deletions atomic.Pointer[deleted.Set]
	// acked holds the acknowledged timestamps of each series. Each series has one writer.
	acked [busySeries]map[int64]bool
}

// maintenance lists the operations that remove samples or series from the head.
var maintenance = map[string]func(*busyBed){
	"scheduled compaction": func(b *busyBed) {
		b.clock.advance(100 * time.Minute)
		b.db.cutDue(b.t.Context())
	},
	"full compaction":     func(b *busyBed) { require.NoError(b.t, b.db.Cut(b.t.Context(), acme)) },
	"memory relief":       func(b *busyBed) { b.db.Relief().CompactInOrder(b.t.Context(), 0) },
	"relief of a backlog": func(b *busyBed) { b.db.Relief().CompactOutOfOrder(b.t.Context(), 0, true) },
	"checkpoint of the whole WAL": func(b *busyBed) {
		b.db.ifOpen(acme, func(e *engine) {
			e.cutting.Lock()
			defer e.cutting.Unlock()
			require.NoError(b.t, e.checkpointAll(b.t.Context(), e.checkpointEnd(true)))
		})
	},
	"moved and returning slots": func(b *busyBed) {
		stays := b.random.Uint64N(4)
		_, err := b.db.EvictMoved(b.t.Context(), acme, 0, func(hash uint64) bool { return hash%4 != stays })
		require.NoError(b.t, err)
	},
	"deletion and undo": func(b *busyBed) {
		before := b.deletions.Load()
		b.deleteSeries(0, ".+")
		b.deletions.Store(before)
	},
	"erasure": func(b *busyBed) {
		b.deleteSeries(1, ".*[1-5]")
		err := erasureRounds(b.t.Context(), &Eraser{DB: b.db})
		if !errors.As(err, new(ErasureWait)) {
			require.NoError(b.t, err)
		}
	},
}

// Each seed runs all operations in a random order. MUSTER_SEQUENCES sets the number of seeds.
func TestSamplesWrittenDuringMaintenanceSurviveARestart(t *testing.T) {
	testkit.Long(t)
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("MUSTER_SEQUENCES"), "1"), 10, 64)
	require.NoError(t, err)
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			b := newBusyBed(t, seed)
			names := slices.Sorted(maps.Keys(maintenance))
			for _, k := range b.random.Perm(len(names)) {
				b.whileWriting(maintenance[names[k]])
				b.compare("after " + names[k])
				// Further seeds also let several operations share one WAL replay.
				if seed == 0 || b.random.IntN(2) == 0 {
					b.restart()
					b.compare("after " + names[k] + " and a restart")
				}
			}
			b.restart()
			b.compare("after the last restart")
		})
	}
}

func newBusyBed(t *testing.T, seed uint64) *busyBed {
	b := &busyBed{t: t, clock: newClock(start.Add(100 * time.Minute)), random: rand.New(rand.NewPCG(seed, 0))}
	b.deletions.Store(&deleted.Set{})
	b.cfg = Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: b.clock.now, Log: slog.New(slog.DiscardHandler)}
	b.cfg.MemoryBudget = 1 << 20
	b.cfg.Deletions = func(Key) deleted.Set { return *b.deletions.Load() }
	b.db = reopenDB(t, b.cfg)
	for i := range b.acked {
		b.acked[i] = map[int64]bool{}
	}
	return b
}

func (b *busyBed) restart() {
	closeDB(b.t, b.db)
	b.db = reopenDB(b.t, b.cfg)
	require.Empty(b.t, b.db.Status(acme).Gaps)
}

// deleteSeries deletes the last minute of the series whose number matches the pattern.
func (b *busyBed) deleteSeries(final uint64, pattern string) {
	now := b.clock.now().UnixMilli()
	r := deleted.Record{ID: uint64(now), Final: final, MinTime: now - 60_000, MaxTime: now}
	r.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "i", pattern)}
	b.deletions.Store(new(append(slices.Clone(*b.deletions.Load()), r)))
	require.NoError(b.t, b.db.Relief().EvictDeleted(b.t.Context(), acme))
}

func busyLabels(i int) []byte { return metric("m", "i", strconv.Itoa(i)) }

// busyValue returns the value of a series at a time. Its type depends on the series.
func busyValue(i int, at int64) sampleValue {
	n := int(at%97) + i
	switch i % 11 {
	case 0:
		return sampleValue{h: ints(n)}
	case 1:
		return sampleValue{fh: flts(n)}
	default:
		return sampleValue{v: float64(n)}
	}
}

// send writes a sample of the series, and exemplars for some of them.
func (b *busyBed) send(random *rand.Rand, age time.Duration, numbers []int) {
	at := b.clock.now().Add(-age).UnixMilli()
	var plain []series
	var all []mixed
	for _, i := range numbers {
		one := mixed{series: series{labels: busyLabels(i)}}
		if v := busyValue(i, at); v.bits() == histogramBits {
			one.histograms = []histogramSample{{at, v.h, v.fh}}
		} else {
			one.samples = []sample{{at, v.v}}
		}
		plain = append(plain, one.series)
		all = append(all, one)
	}
	out := make([]Outcome, len(all))
	_, _, err := b.db.Append(b.t.Context(), acme, &mixedShare{shareOf(plain...), all}, random.IntN(2) == 0, false, out)
	assert.NoError(b.t, err)
	assert.Equal(b.t, repeatOutcome(Stored, len(out)), out)
	for _, i := range numbers {
		b.acked[i][at] = true
		if random.IntN(30) == 0 {
			x := exemplarsOf(busyLabels(random.IntN(busySeries)), trace("a", at, 1))
			assert.NoError(b.t, b.db.AppendExemplars(b.t.Context(), acme, x, make([]Outcome, 1)))
		}
	}
}

// whileWriting runs an operation beside writers that leave most series idle, so that it can remove them.
// Afterwards, some series receive a late sample and some a current sample.
func (b *busyBed) whileWriting(operation func(*busyBed)) {
	b.clock.advance(5 * time.Minute)
	b.send(b.random, 0, b.random.Perm(busySeries))
	b.db.mapAll()
	var done atomic.Bool
	var writers sync.WaitGroup
	stop := func() {
		done.Store(true)
		writers.Wait()
	}
	defer stop()
	for w := range busyWriters {
		random := rand.New(rand.NewPCG(b.random.Uint64(), 0))
		writers.Go(func() {
			for !done.Load() {
				var age time.Duration
				if w == 0 { // late samples wait for compactions, so they have their own writer
					age = time.Duration(random.Int64N(int64(90 * time.Minute)))
				}
				b.clock.advance(time.Millisecond)
				b.send(random, age, []int{random.IntN(busySeries/busyWriters)*busyWriters + w})
				time.Sleep(500 * time.Microsecond)
			}
		})
	}
	operation(b)
	stop()
	b.clock.advance(time.Second)
	b.send(b.random, 2*time.Minute, b.random.Perm(busySeries)[:busySeries/4])
	b.send(b.random, 0, b.random.Perm(busySeries)[:busySeries/4])
}

// compare requires that the DB returns exactly the acknowledged samples that are not deleted.
func (b *busyBed) compare(when string) {
	q, err := b.db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	var found [busySeries][]int64
	set := storage.NewSeriesSetFromChunkSeriesSet(q.Select(b.t.Context(), true, nil, everySeries))
	for set.Next() {
		i, err := strconv.Atoi(set.At().Labels().Get("i"))
		require.NoError(b.t, err)
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			if !valueAt(it, kind).same(busyValue(i, it.AtT())) {
				b.t.Fatalf("series %d has a wrong value at %d %s", i, it.AtT(), when)
			}
			found[i] = append(found[i], it.AtT())
		}
		require.NoError(b.t, it.Err())
	}
	require.NoError(b.t, set.Err())
	for i, acked := range b.acked {
		want := slices.Sorted(maps.Keys(acked))
		for _, hidden := range b.deletions.Load().Times(viewLabels(busyLabels(i))) {
			want = slices.DeleteFunc(want, hidden.InBounds)
		}
		if !slices.Equal(want, found[i]) {
			b.t.Fatalf("series %d %s:\nfound %v\nacked %v", i, when, found[i], want)
		}
	}
}
