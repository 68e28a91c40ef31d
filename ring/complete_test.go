package ring

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// moved returns a table with one slot that moved from stores {1 2 3} to {1 2 4} at time
// 2000. The old epoch was closed at 3000.
func moved(t *testing.T) *Table {
	t.Helper()
	tab := applied(t, oneSlot(t, SetOf(1, 2, 3), 2), SetOf(1, 2, 4), 2, 20, 2000)
	return tab.Close([]EpochKey{{0, 20}}, 30, 3000)
}

func TestCompleteAsksEveryEpochOfThePeriod(t *testing.T) {
	tab := moved(t)
	open := applied(t, oneSlot(t, SetOf(1, 2, 3), 2), SetOf(1, 2, 4), 2, 20, 2000)
	all := Period{math.MinInt64, math.MaxInt64}
	for _, c := range []struct {
		name     string
		tab      *Table
		period   Period
		slack    int64
		answered []Store
		missing  int
	}{
		{"old period, old replicas", tab, Period{1500, 1900}, 0, []Store{1, 3}, 0},
		{"old period, one old replica", tab, Period{1500, 1900}, 0, []Store{1, 4}, 1},
		{"between change and closing both count", tab, Period{2500, 2500}, 0, []Store{1, 4}, 1},
		{"between change and closing, both heard", tab, Period{2500, 2500}, 0, []Store{1, 2}, 0},
		{"after the closing", tab, Period{3001, 9999}, 0, []Store{1, 4}, 0},
		{"after the closing, within the slack", tab, Period{3001, 9999}, 5, []Store{1, 4}, 1},
		{"before the change, within the slack", tab, Period{1500, 1995}, 5, []Store{1, 3}, 1},
		{"an open epoch ends now, long after the change", open, Period{900000, 900000}, 0, []Store{1, 4}, 1},
		{"before all epochs, when the clock may have been wrong", tab, Period{0, 10}, 0, nil, 1},
		{"for ever, heard", tab, all, 100, []Store{1, 2}, 0},
		{"for ever, nobody", tab, all, 100, nil, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := c.tab.Complete(c.period, FixedReach(c.slack), func(st Store, p Period) bool {
				if p.Begin > p.End || p.Begin < c.period.Begin || p.End > c.period.End {
					t.Errorf("asked for %v, outside of %v", p, c.period)
				}
				return slices.Contains(c.answered, st)
			})
			if len(got) != c.missing {
				t.Errorf("missing %+v, want %d", got, c.missing)
			}
		})
	}
}

// The clock read 9000 when the ring was created, and was set back to 1000 before the slot moved.
func TestAClockThatWasAheadHidesNoEpoch(t *testing.T) {
	tab, err := New([]Slot{{Replicas: SetOf(1), Quorum: 1, Changed: 1, Since: 9000}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	tab = applied(t, tab, SetOf(2), 1, 20, 1000).Close([]EpochKey{{0, 20}}, 30, 1100)
	for _, at := range []int64{500, 1050, 5000, 9000} {
		if got := tab.Stores(Period{at, at}, FixedReach(0)); !slices.Equal(got, []Store{1, 2}) {
			t.Errorf("at %d stores %v are asked", at, got)
		}
	}
	if got := tab.Stores(Period{9001, 9001}, FixedReach(0)); !slices.Equal(got, []Store{2}) {
		t.Errorf("long after the move stores %v are asked", got)
	}
}

func TestMissingSaysWhatIsMissing(t *testing.T) {
	got := moved(t).Complete(Period{2500, 9999}, FixedReach(0), func(st Store, _ Period) bool { return st == 4 })
	if len(got) != 2 {
		t.Fatalf("missing %+v", got)
	}
	for _, m := range got {
		if !slices.Equal(m.Slots, []int{0}) || m.Need != 2 || m.Have+len(m.Silent) != 3 || m.Have >= m.Need {
			t.Errorf("missing %+v", m)
		}
	}
}

func TestStoresAreThoseOfThePeriod(t *testing.T) {
	for _, c := range []struct {
		period Period
		slack  int64
		want   []Store
	}{
		{Period{1500, 1500}, 0, []Store{1, 2, 3}},
		{Period{2500, 2500}, 0, []Store{1, 2, 3, 4}},
		{Period{3001, math.MaxInt64}, 0, []Store{1, 2, 4}},
		{Period{3001, math.MaxInt64}, 1, []Store{1, 2, 3, 4}},
		{Period{0, 10}, 0, []Store{1, 2, 3}},
	} {
		if got := moved(t).Stores(c.period, FixedReach(c.slack)); !slices.Equal(got, c.want) {
			t.Errorf("%+v: stores %v, want %v", c.period, got, c.want)
		}
	}
}

func TestAnEmptyRingIsComplete(t *testing.T) {
	if got := emptyTable(t, 8).Complete(Period{0, 9999}, FixedReach(0), func(Store, Period) bool { return false }); len(got) != 0 {
		t.Errorf("missing %+v of nothing", got)
	}
}

// An additional response never makes a complete query result incomplete. The model checker in
// model_test.go relies on this: it only tries the largest set of responses that lacks the written
// sample.
func TestOneMoreAnswerNeverHarms(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		store := rapid.Custom(func(rt *rapid.T) Store { return Store(rapid.IntRange(1, 6).Draw(rt, "store")) })
		tab, err := New([]Slot{{Replicas: SetOf(1, 2, 3), Quorum: 2, Changed: 1, Since: 1}}, nil)
		if err != nil {
			rt.Fatal(err)
		}
		for rev := uint64(2); rev < 8; rev++ {
			set := SetOf(rapid.SliceOfN(store, 1, 5).Draw(rt, "set")...)
			step := Step{Replicas: set, Quorum: rapid.IntRange(1, 5).Draw(rt, "quorum"), Base: tab.Slot(0).Changed}
			if tab, err = tab.Apply([]Step{step}, rev, int64(rev)); err != nil {
				rt.Fatal(err)
			}
			if rapid.Bool().Draw(rt, "close") {
				tab = closeAll(tab, rev)
			}
		}
		heard := rapid.SliceOfDistinct(store, func(s Store) Store { return s }).Draw(rt, "heard")
		more := append(slices.Clone(heard), store.Draw(rt, "more"))
		period := Period{int64(rapid.IntRange(0, 9).Draw(rt, "begin")), 9}
		by := func(heard []Store) int {
			return len(tab.Complete(period, FixedReach(0), func(st Store, _ Period) bool { return slices.Contains(heard, st) }))
		}
		if by(more) > by(heard) {
			rt.Fatalf("%v lacks %d, %v lacks %d", heard, by(heard), more, by(more))
		}
	})
}

func TestAReadAsksTheTargets(t *testing.T) {
	tab := moved(t)
	var keys []EpochKey
	for e := range tab.Past() {
		keys = append(keys, EpochKey{e.Slot, e.To})
	}
	tab = tab.SetTargets(keys, func(int, []Target) []Target { return []Target{{Store: 9, Revision: 50}} })
	if got := tab.Stores(Period{1500, 1500}, FixedReach(0)); !slices.Equal(got, []Store{1, 2, 3, 9}) {
		t.Errorf("stores %v", got)
	}
}
