package quorum

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/ring"
)

// miss records that a store missed samples in the given minutes.
func (m *Missed) miss(t *testing.T, store ring.Store, minutes ...int64) {
	t.Helper()
	for _, minute := range minutes {
		frames, _ := writetest.Frames(t, writetest.Samples(2, minute*60_000+17, 1))
		m.note(store, frames)
	}
}

func TestFilledTimesAreDroppedUnlessTheyWereMissedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMissed()
		check := func(what string, filled uint64, want string) (number uint64) {
			t.Helper()
			a := m.Answer(2, filled)
			if got := writetest.Minutes(a); got != want {
				t.Errorf("%s: minutes %q, want %q", what, got, want)
			}
			return a.Number
		}
		check("nothing missed", 0, "")
		m.miss(t, 2, 100, 103, 101)
		m.miss(t, 3, 500)
		first := check("missed", 0, "100-101 103")
		if again := check("asked again", 0, "100-101 103"); again != first {
			t.Errorf("the same list is %d, and then %d", first, again)
		}
		m.miss(t, 2, 101, 104)
		second := check("the store failed half-way", 0, "100-101 103-104")
		if second == first {
			t.Error("the list has changed, its number has not")
		}
		check("a number of another process", first-100, "100-101 103-104")
		check("a number of the future", second+100, "100-101 103-104")
		check("the first list is filled", first, "101 104")
		m.miss(t, 2, 104)
		time.Sleep(time.Minute)
		if got := m.Answer(2, 0).QuietMs; got != 60_000 {
			t.Errorf("quiet for %d ms, want a minute", got)
		}
		if got := m.Stores(); len(got) != 2 || got[2] != 2 || got[3] != 1 {
			t.Errorf("stores lack %v minutes", got)
		}
		third := check("missed again", second, "104")
		check("all filled", third, "")
		m.forget(func(store ring.Store) bool { return store != 3 })
		if got := m.Stores(); len(got) != 0 {
			t.Errorf("stores lack %v minutes after all is filled or forgotten", got)
		}
		m.miss(t, 2, 7)
		check("a list from before the record was empty", third, "7")
	})
}

// When a store is down for days, the oldest minutes that it must repair are merged into one period,
// and none of them is forgotten.
func TestMissedMinutesAreBounded(t *testing.T) {
	m := NewMissed()
	const first, n = 1000, maxMissedMinutes + 500
	for minute := int64(first); minute < first+2*n; minute += 2 {
		m.miss(t, 2, minute)
	}
	m.miss(t, 2, first+1, first-3)
	if got := len(m.stores[2].minutes); got != maxMissedMinutes {
		t.Errorf("%d minutes are kept, want %d", got, maxMissedMinutes)
	}
	a := m.Answer(2, 0)
	oldest := a.Times[0]
	if from, to := oldest.MinTime/60_000, oldest.MaxTime/60_000; from != first-3 || to != first+2*499 {
		t.Errorf("the oldest period is %d to %d, want %d to %d", from, to, first-3, first+2*499)
	}
	if got, want := m.Stores()[2], maxMissedMinutes+2*499+4; got != want {
		t.Errorf("%d minutes are missed, want %d", got, want)
	}
	m.miss(t, 2, first)
	if b := m.Answer(2, a.Number); len(b.Times) != 1 || b.Times[0].MaxTime != oldest.MaxTime {
		t.Errorf("after one of the oldest was missed again, left: %s", writetest.Minutes(b))
	}
}

// Repair also restores histograms and the zero samples that replicas store at start timestamps, so
// their timestamps must be recorded too when a store misses them.
func TestAllKindsOfSamplesAreNoted(t *testing.T) {
	m := NewMissed()
	req := writetest.Samples(1, 100*60_000, 1)
	h := prompb.FromIntHistogram(102*60_000, tsdbutil.GenerateTestHistogram(1))
	req.Timeseries = append(req.Timeseries, prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: "seconds"}}, Histograms: []prompb.Histogram{h}})
	b := &wire.Batch{}
	err := wire.WalkV2(writetest.V2WithStart(t, 98*60_000, req), wire.Limits{MinTime: math.MinInt64, Starts: func(uint64, int64) bool { return true }}, b)
	if err != nil {
		t.Fatal(err)
	}
	m.note(2, b.Frames)
	if got := writetest.Minutes(m.Answer(2, 0)); got != "98 100 102" {
		t.Errorf("minutes %q, want those of the start, the float and the histogram", got)
	}
}

// A store's slots change over time, so each response that lists the time ranges to repair must also
// report when the missed samples were written. That period must exclude the write times of samples
// that the store has already repaired.
func TestMissedSaysWhenSamplesWereWritten(t *testing.T) {
	m := NewMissed()
	written := func(filled uint64) (uint64, ring.Period) {
		a := m.Answer(1, filled)
		return a.Number, ring.Period{Begin: a.WrittenFrom, End: a.WrittenTo}
	}
	m.Add(1, slices.Values([]int64{5}), ring.Period{Begin: 100, End: 100})
	m.Add(1, slices.Values([]int64{9}), ring.Period{Begin: 300, End: 400})
	first, got := written(0)
	require.Equal(t, ring.Period{Begin: 100, End: 400}, got)
	m.Add(1, slices.Values([]int64{9}), ring.Period{Begin: 700, End: 700})
	_, got = written(first)
	require.Equal(t, ring.Period{Begin: 700, End: 700}, got)
}

func TestASummarySpansAllMissedMinutes(t *testing.T) {
	for _, count := range []int64{1, maxMissedMinutes + 5} {
		m := NewMissed()
		for i := range count {
			m.Add(2, slices.Values([]int64{100 + i}), ring.Period{Begin: 7, End: 8 + i})
		}
		s := m.Summaries(func(ring.Store) []byte { return nil })[0]
		require.Equal(t, count, s.Minutes)
		require.Equal(t, []int64{100 * 60_000, (100+count)*60_000 - 1}, []int64{s.MinTime, s.MaxTime})
		require.Equal(t, []int64{7, 7 + count}, []int64{s.WrittenFrom, s.WrittenTo})
	}
}
