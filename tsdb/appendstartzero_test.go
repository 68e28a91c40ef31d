package tsdb

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
)

// since writes a series of float samples with a start timestamp.
func since(t testing.TB, db *DB, repeat bool, began int64, one series) []Outcome {
	t.Helper()
	s := shareOf(one)
	s.starts = []int64{began}
	out := make([]Outcome, s.size())
	if _, _, err := db.Append(t.Context(), acme, s, repeat, false, out); err != nil {
		t.Fatal(err)
	}
	return out
}

// nothingLate asserts that no sample was appended out of order, which would slow every share and
// produce an extra block.
func nothingLate(t testing.TB, db *DB) {
	t.Helper()
	if e := engineOf(t, db); e.ooo.open.Load() || e.db.Head().MinOOOTime() != math.MaxInt64 {
		t.Error("something is held out of order")
	}
}

func TestASeriesIsZeroAtItsStart(t *testing.T) {
	db, at := openDB(t), start.UnixMilli()
	up := func(all ...sample) series { return series{metric("up"), all} }
	expect(t, since(t, db, false, at-5000, up(sample{at, 3}, sample{at + 1, 4})), Stored, Stored)
	want := []sample{{at - 5000, 0}, {at, 3}, {at + 1, 4}}
	expectHeld(t, db, `{__name__="up"}`, want...)
	for name, began := range map[string]int64{"the same": at - 5000, "a little later": at - 4999, "earlier": at - 6000, "the newest": at + 1} {
		expect(t, since(t, db, false, began, up(sample{want[len(want)-1].t + 1, 5})), Stored)
		want = append(want, sample{want[len(want)-1].t + 1, 5})
		t.Log(name)
		expectHeld(t, db, `{__name__="up"}`, want...)
	}
	// A retry changes nothing, and a restarted scrape target has a new start timestamp.
	expect(t, since(t, db, true, at-5000, up(sample{at, 3}, sample{at + 1, 4})), Stored, Stored)
	expect(t, since(t, db, false, at+100, up(sample{at + 200, 1})), Stored)
	expect(t, since(t, db, true, at+100, up(sample{at + 200, 1})), Stored)
	expectHeld(t, db, `{__name__="up"}`, append(want, sample{at + 100, 0}, sample{at + 200, 1})...)
	nothingLate(t, db)
	closeDB(t, db)
}

// One share may have a scrape target's samples from both before and after its restart.
func TestASeriesRestartsWithinAShare(t *testing.T) {
	at := start.UnixMilli()
	for name, last := range map[string]float64{"sample": 9, "stale marker": staleNaN} {
		t.Run(name, func(t *testing.T) {
			db := openDB(t)
			mustStore(t, db, series{metric("up"), []sample{{at, 3}}})
			s := shareOf(series{metric("up"), []sample{{at + 10, last}}}, series{metric("up"), []sample{{at + 30, 1}, {at + 40, 2}}}, series{metric("up"), []sample{{at + 50, 3}}})
			s.starts = []int64{at - 50, at + 20, at + 20}
			for _, repeat := range []bool{false, true} {
				out := make([]Outcome, 4)
				if _, _, err := db.Append(t.Context(), acme, s, repeat, false, out); err != nil {
					t.Fatal(err)
				}
				expect(t, out, repeatOutcome(Stored, 4)...)
				expectHeld(t, db, `{__name__="up"}`, sample{at, 3}, sample{at + 10, last}, sample{at + 20, 0}, sample{at + 30, 1}, sample{at + 40, 2}, sample{at + 50, 3})
			}
			nothingLate(t, db)
		})
	}
}

// A share may arrive after a share that was sent later, while other replicas received them in
// order.
func TestAZeroIsOutOfOrderOnlyIfItsSampleIs(t *testing.T) {
	at := start.UnixMilli()
	up := func(all ...sample) series { return series{metric("up"), all} }
	want := []sample{{at - 5000, 0}, {at, 3}, {at + 1, 4}, {at + 2, 5}, {at + 100, 0}, {at + 200, 1}, {at + 201, 2}}
	for name, before := range map[string][]series{"first": nil, "window open": {{metric("other"), []sample{{at + 300, 1}}}, {metric("other"), []sample{{at, 1}}}}} {
		t.Run(name, func(t *testing.T) {
			db := openDB(t)
			for _, one := range before {
				mustStore(t, db, one)
			}
			for range 2 {
				for _, repeat := range []bool{false, true} {
					expect(t, since(t, db, repeat, at+100, up(sample{at + 201, 2})), Stored)
					expect(t, since(t, db, repeat, at-5000, up(sample{at + 1, 4}, sample{at + 2, 5})), Stored, Stored)
					expect(t, since(t, db, repeat, at-5000, up(sample{at, 3})), Stored)
					expect(t, since(t, db, repeat, at+100, up(sample{at + 200, 1})), Stored)
				}
				expectHeld(t, db, `{__name__="up"}`, want...)
			}
		})
		t.Run(name+", in one share", func(t *testing.T) {
			db := openDB(t)
			for _, one := range before {
				mustStore(t, db, one)
			}
			s := shareOf(up(sample{at + 201, 2}), up(sample{at + 1, 4}, sample{at + 2, 5}), up(sample{at, 3}), up(sample{at + 200, 1}))
			s.starts = []int64{at + 100, at - 5000, at - 5000, at + 100}
			for _, repeat := range []bool{false, true} {
				out := make([]Outcome, s.size())
				if _, _, err := db.Append(t.Context(), acme, s, repeat, false, out); err != nil {
					t.Fatal(err)
				}
				expect(t, out, repeatOutcome(Stored, len(out))...)
				expectHeld(t, db, `{__name__="up"}`, want...)
			}
		})
	}
}

func TestAHistogramIsEmptyAtItsStart(t *testing.T) {
	at := start.UnixMilli()
	custom := tsdbutil.GenerateTestCustomBucketsHistogram(3)
	gauge := tsdbutil.GenerateTestGaugeHistogram(3)
	for name, c := range map[string]struct{ first, zero sampleValue }{
		"integers":      {sampleValue{h: ints(3)}, sampleValue{h: &histogram.Histogram{Schema: ints(3).Schema, ZeroThreshold: ints(3).ZeroThreshold}}},
		"floats":        {sampleValue{fh: flts(3)}, sampleValue{fh: &histogram.FloatHistogram{Schema: flts(3).Schema, ZeroThreshold: flts(3).ZeroThreshold}}},
		"custom bounds": {sampleValue{h: custom}, sampleValue{h: &histogram.Histogram{Schema: custom.Schema, CustomValues: custom.CustomValues}}},
		"gauge":         {sampleValue{h: gauge}, sampleValue{}},
		"stale marker":  {sampleValue{h: &histogram.Histogram{Sum: staleNaN}}, sampleValue{}},
	} {
		t.Run(name, func(t *testing.T) {
			db := openDB(t)
			s := histogramsOf("h", histogramSample{at, c.first.h, c.first.fh}, histogramSample{at + 1, c.first.h, c.first.fh})
			want := map[int64]sampleValue{at: c.first, at + 1: c.first}
			if c.zero.h != nil || c.zero.fh != nil {
				want[at-5000] = c.zero
			}
			for _, repeat := range []bool{false, true} {
				share := &mixedShare{shareOf(s.series), []mixed{s}}
				share.starts = []int64{at - 5000}
				out := make([]Outcome, 2)
				if _, _, err := db.Append(t.Context(), acme, share, repeat, false, out); err != nil {
					t.Fatal(err)
				}
				expect(t, out, Stored, Stored)
				expectReadings(t, db, "h", want)
			}
			nothingLate(t, db)
			if c.zero.h == nil && c.zero.fh == nil {
				return
			}
			// Samples from before the scrape target's restart arrive late.
			early := histogramsOf("h", histogramSample{at - 9000, c.first.h, c.first.fh})
			want[at-9000], want[at-9500] = c.first, c.zero
			share := &mixedShare{shareOf(early.series), []mixed{early}}
			share.starts = []int64{at - 9500}
			out := make([]Outcome, 1)
			if _, _, err := db.Append(t.Context(), acme, share, false, false, out); err != nil {
				t.Fatal(err)
			}
			expect(t, out, Stored)
			expectReadings(t, db, "h", want)
		})
	}
}

// If the start-timestamp zero cannot be stored, the sample is still stored, and no series is
// created for the zero alone.
func TestASampleDoesNotDependOnItsStartTimestamp(t *testing.T) {
	q := Quota{Series: 2, Slots: whole(64)}
	db := quotaDB(t, &q)
	at := start.UnixMilli()
	mustStore(t, db, series{metric("other"), []sample{{at, 1}}})
	// The start timestamp is too old for the head, but the sample is not.
	old := at - 3*time.Hour.Milliseconds()
	expect(t, since(t, db, false, old, series{metric("up"), []sample{{at, 1}}}), Stored)
	expectHeld(t, db, `{__name__="up"}`, sample{at, 1})
	expect(t, since(t, db, false, at-1000, series{metric("new"), []sample{{at, 1}, {at + 1, 1}}}), SeriesLimit, SeriesLimit)
	if got := held(t, db, acme); len(got) != 2 {
		t.Errorf("held: %v", got)
	}
	nothingLate(t, db)

	// The zero sample for a start timestamp that is too old is also skipped when out-of-order
	// ingestion is enabled.
	q.Series = 3
	mustStore(t, db, series{metric("other"), []sample{{at - 1000, 1}}})
	expect(t, since(t, db, false, old, series{metric("new"), []sample{{at, 1}}}), Stored)
	expectHeld(t, db, `{__name__="new"}`, sample{at, 1})
	expect(t, since(t, db, false, old, series{metric("newer"), []sample{{at, 1}}}), SeriesLimit)
}

// Some senders, such as the OpenTelemetry collector, use the time of the first sample as the start
// timestamp, and may send that sample after the second.
func TestASampleDoesNotConflictWithACreatedZero(t *testing.T) {
	at := start.UnixMilli()
	for _, zeroes := range []bool{false, true} {
		db := openDB(t)
		db.SetTenants([]Settings{{Key: acme, ZeroSamples: zeroes}}, nil)
		expect(t, since(t, db, true, at, series{metric("up"), []sample{{at + 1000, 7}}}), Stored)
		want := Conflict
		if zeroes {
			want = Stored
		}
		for range 2 {
			expect(t, write(t, db, true, series{metric("up"), []sample{{at, 5}}}), want)
		}
		expect(t, write(t, db, true, series{metric("up"), []sample{{at + 1000, 8}}}), Conflict)
		t.Log(held(t, db, acme))
	}
}
