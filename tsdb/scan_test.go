package tsdb

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

// After an upgrade of Prometheus, headinorder.go must follow any change that fails this test.
func TestPrometheusHeadSeries(t *testing.T) {
	layout := func(of reflect.Type) (all []string) {
		for f := range of.Fields() {
			name := f.Name
			if name == "numSamples" || name == "encoding" {
				name = "_"
			}
			all = append(all, fmt.Sprint(name, " ", f.Type, " ", f.Offset))
		}
		return all
	}
	require.Equal(t, "*tsdb.stripeSeries", headFields.index.Type.String())
	require.Equal(t, reflect.TypeFor[*chunks.ChunkDiskMapper](), headFields.files.Type)
	require.Equal(t, reflect.TypeFor[sync.Mutex](), headFields.mutex.Type)
	require.Equal(t, reflect.TypeFor[labels.Labels](), headFields.labels.Type)
	require.Equal(t, reflect.Pointer, headFields.late.Type.Kind())
	require.Equal(t, "[]*tsdb.mmappedChunk", headFields.mapped.Type.String())
	require.Equal(t, layout(reflect.TypeFor[mmappedChunk]()), layout(headFields.mapped.Type.Elem().Elem()))
	require.Equal(t, layout(reflect.TypeFor[memChunk]()), layout(headFields.open.Type.Elem()))
}

var anyName = []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+")}

// chunkTexts describes chunks by their series.
type chunkTexts map[string]map[string]int

func (all chunkTexts) add(ls labels.Labels, c dedup.Chunk) {
	if all[ls.String()] == nil {
		all[ls.String()] = map[string]int{}
	}
	all[ls.String()][fmt.Sprintf("%d-%d %s %x", c.MinTime, c.MaxTime, c.Encoding, c.Data)]++
}

func requireScanEqualsSelect(t *testing.T, db *DB, period dedup.Period) (entries int) {
	q, err := db.ChunkQuerier(acme, period.MinTime, period.MaxTime)
	require.NoError(t, err)
	defer q.Close()
	want, got := chunkTexts{}, chunkTexts{}
	set := q.Select(t.Context(), true, &storage.SelectHints{Start: period.MinTime, End: period.MaxTime, DisableTrimming: true, Func: AsStored}, anyName...)
	for set.Next() {
		all, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(t, err)
		for _, m := range all {
			want.add(set.At().Labels(), ChunkOf(m))
		}
	}
	require.NoError(t, set.Err())

	scan, err := NewScan(t.Context(), q, period, anyName, nil)
	require.NoError(t, err)
	defer scan.Close()
	var order []uint32
	for _, entry := range rand.Perm(scan.Len()) {
		order = append(order, uint32(entry))
	}
	selected, err := scan.Select(t.Context(), order, nil)
	require.NoError(t, err)
	require.Len(t, selected, len(want))
	for _, s := range selected {
		for _, c := range s.Chunks {
			got.add(s.Lset, c)
		}
	}
	require.Equal(t, want, got, period)
	return scan.Len()
}

func TestAScanHasTheChunksOfASelect(t *testing.T) {
	b, rnd := newErasureBed(t), rand.New(rand.NewPCG(1, 0))
	for round := range 6 {
		now := b.clock.now().UnixMilli()
		for i, ls := range [][]byte{metric("up"), metric("late"), metric("login", "password", leaked), metric("short", "round", fmt.Sprint(round))} {
			s := series{labels: ls}
			for age := int64(50 * 60_000); age > 0; age -= int64(i+1) * 4000 {
				s.samples = append(s.samples, sample{now - age, rnd.Float64()})
			}
			mustStore(t, b.DB, s)
		}
		mustStore(t, b.DB, series{metric("late"), []sample{{now - 20_001, 1}}})
		if round%2 == 1 {
			b.DB.mapAll()
		}
		if round == 4 {
			b.deleteLeak()
		}
		require.Positive(t, requireScanEqualsSelect(t, b.DB, dedup.Period{MinTime: math.MinInt64, MaxTime: math.MaxInt64}))
		for range 20 {
			end := now - rnd.Int64N(1<<(18+rnd.IntN(7)))/4000*4000 + rnd.Int64N(3) - 1
			requireScanEqualsSelect(t, b.DB, dedup.Period{MinTime: end - rnd.Int64N(1<<(14+rnd.IntN(10)))/4000*4000, MaxTime: end})
		}
		b.clock.advance(time.Hour)
		b.DB.cutDue(t.Context())
	}
	require.NotEmpty(t, blocksOf(t, b.DB))
}

func TestAScanThatHasDelayedACompactionFails(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour), func(cfg *Config) { cfg.maxReadWait = time.Millisecond })
	mustStore(t, db, series{metric("a"), []sample{{start.UnixMilli(), 1}}})
	period := dedup.Period{MaxTime: start.UnixMilli()}
	q, err := db.ChunkQuerier(acme, period.MinTime, period.MaxTime)
	require.NoError(t, err)
	defer q.Close()
	scan, err := NewScan(t.Context(), q, period, anyName, nil)
	require.NoError(t, err)
	defer scan.Close()
	_, all, err := scan.Reader(0).Read(0, nil)
	require.NoError(t, err)
	require.Len(t, all, 1)

	c.advance(5 * time.Hour)
	db.cutDue(t.Context())
	_, _, err = scan.Reader(0).Read(0, nil)
	require.ErrorIs(t, err, errReadEnded)
}
