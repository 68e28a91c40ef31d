package tsdb

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// quotaDB returns a DB that reads its series limit from quota on each use.
func quotaDB(t testing.TB, quota *Quota, change ...func(*Config)) *DB {
	t.Helper()
	return openDB(t, append(change, func(c *Config) { c.Quota = func(Key) Quota { return *quota } })...)
}

func whole(slots int) *SlotSet { return NewSlotSet(slots, func(int) bool { return true }) }

func countOutcomes(out []Outcome, o Outcome) (n int) {
	for _, got := range out {
		if got == o {
			n++
		}
	}
	return n
}

func TestOnlySeriesAboveTheLimitAreRefused(t *testing.T) {
	q := Quota{Series: 10, Slots: whole(64)}
	db := quotaDB(t, &q)
	at := start.UnixMilli()
	expect(t, write(t, db, false, hosts(14, at, 1)...), append(repeatOutcome(Stored, 10), repeatOutcome(SeriesLimit, 4)...)...)
	// Existing series still accept samples, while all samples of a new series are refused.
	out := write(t, db, false, append(hosts(10, at+1, 2), series{metric("new"), []sample{{at, 1}, {at + 1, 2}, {at + 1, 2}}})...)
	expect(t, out, append(repeatOutcome(Stored, 10), SeriesLimit, SeriesLimit, SeriesLimit)...)
	if got := len(held(t, db, acme)); got != 10 {
		t.Fatalf("%d series are held, want 10", got)
	}
	q.Series = 11 // the new limit applies from the next share
	expect(t, write(t, db, false, series{metric("new"), []sample{{at, 1}}}, series{metric("newer"), []sample{{at, 1}}}), Stored, SeriesLimit)
	q.Series = 5 // existing series above the lowered limit still accept samples
	expect(t, write(t, db, false, append(hosts(10, at+2, 3), series{metric("late"), []sample{{at, 1}}})...), append(repeatOutcome(Stored, 10), SeriesLimit)...)
	q.Series = 0
	mustStore(t, db, hosts(30, at+3, 4)...)
}

func TestSeriesOfAnotherReplicaMayExceedTheLimit(t *testing.T) {
	q := Quota{Series: 100, Slots: whole(64)}
	db := quotaDB(t, &q)
	share := shareOf(hosts(200, start.UnixMilli(), 1)...)
	for _, c := range []struct {
		repeat, held bool
		stored, born int
	}{{false, false, 100, 100}, {true, false, 100, 0}, {true, true, 150, 50}, {false, false, 150, 0}} {
		out := make([]Outcome, share.size())
		_, born, err := db.Append(t.Context(), acme, share, c.repeat, c.held, out)
		if got := countOutcomes(out, Stored); err != nil || got != c.stored || born != c.born {
			t.Fatalf("%+v: %d stored, %d born, %v", c, got, born, err)
		}
	}
}

// Series arrive in the worst order: each replica first fills its limit with different series, and
// then receives the series that other replicas have stored. docs/limits.md guarantees at most 2.25
// times the limit.
func TestThreeReplicasNeverTakeMoreThanTheyPromise(t *testing.T) {
	q := Quota{Series: 100, Slots: whole(64)}
	var dbs []*DB
	for range 3 {
		db := quotaDB(t, &q)
		mustStore(t, db) // open the tenant now, or the next DB's leak check would report its goroutines
		dbs = append(dbs, db)
	}
	all := hosts(600, start.UnixMilli(), 1)
	send := func(to int, held bool, from, n int) {
		t.Helper()
		share := shareOf(all[from : from+n]...)
		if _, _, err := dbs[to].Append(t.Context(), acme, share, false, held, make([]Outcome, share.size())); err != nil {
			t.Fatal(err)
		}
	}
	accepted := func() (n int) {
		copies := map[string]int{}
		for _, db := range dbs {
			for name := range held(t, db, acme) {
				if copies[name]++; copies[name] == 2 {
					n++
				}
			}
		}
		return n
	}
	for k := range dbs {
		next := (k + 1) % len(dbs)
		send(k, false, 25*k, 25)
		send(next, false, 25*k, 25)
	}
	for k := range dbs {
		send(k, false, 100+50*k, 50)
	}
	if got := accepted(); got != 75 {
		t.Fatalf("%d series are on two replicas, want 75", got)
	}
	for k := range dbs {
		send((k+1)%len(dbs), true, 100+50*k, 50)
	}
	if got := accepted(); got != 225 {
		t.Fatalf("%d series are on two replicas, want 225", got)
	}
	for k := range dbs {
		send(k, true, 0, len(all))
	}
	if got := accepted(); got != 225 {
		t.Fatalf("%d series are on two replicas after all were offered to all, want 225", got)
	}
}

func TestAnUncountedSeriesMakesPlaceForAnother(t *testing.T) {
	q := Quota{Series: 10, Slots: whole(64)}
	clk := newClock(start)
	db := quotaDB(t, &q, withClock(clk, 2*time.Hour))
	at := start.UnixMilli()
	mustStore(t, db, hosts(10, at, 1)...)
	extra := func(i int, at int64) series { return series{metric("extra", "i", fmt.Sprint(i)), []sample{{at, 1}}} }
	expect(t, write(t, db, false, extra(0, at)), SeriesLimit)
	for range 2 { // the second Uncount has no effect
		require.NoError(t, db.Uncount(t.Context(), acme, shareOf(hosts(3, at, 1)...)))
	}
	expect(t, write(t, db, false, extra(0, at), extra(1, at)), Stored, Stored)
	// Three series were excluded from the series count, and only one of them fits within the limit
	// again.
	expect(t, write(t, db, false, hosts(10, at+1, 2)...), append([]Outcome{Stored, SeriesLimit, SeriesLimit}, repeatOutcome(Stored, 7)...)...)
	expect(t, write(t, db, false, extra(2, at)), SeriesLimit)
	expectHeld(t, db, host(1), sample{at, 1}) // a refused series keeps its stored samples
	e := engineOf(t, db)
	if got, head := e.counter.countIn(q.Slots), e.db.Head().NumSeries(); got != 10 || head != 12 {
		t.Fatalf("%d counted of %d in the head, want 10 of 12", got, head)
	}
	clk.advance(8 * time.Hour)
	db.cutDue(t.Context())
	if got := e.counter.countIn(q.Slots); got != 0 || e.counter.uncountedLen.Load() != 0 {
		t.Fatalf("%d counted and %d uncounted in an empty head", got, e.counter.uncountedLen.Load())
	}
}

func TestNoSeriesIsRefusedIfNoSlotIsCounted(t *testing.T) {
	q := Quota{Series: 10}
	db := quotaDB(t, &q)
	mustStore(t, db, hosts(20, start.UnixMilli(), 1)...)
	q.Slots = NewSlotSet(64, func(int) bool { return false })
	mustStore(t, db, hosts(40, start.UnixMilli()+1, 1)...)
}

// Each of five stores has three fifths of the slots, and refuses new series at three fifths of the
// limit.
func TestTheLimitIsEstimatedFromSomeSlots(t *testing.T) {
	const most = 3000
	q := Quota{Series: most, Slots: NewSlotSet(512, func(s int) bool { return s%5 < 3 })}
	db := quotaDB(t, &q)
	at, stored, refused, foreign := start.UnixMilli(), 0, 0, 0
	place := engineOf(t, db).counter.keyOf
	all := hosts(2*most, at, 1)
	out := write(t, db, false, all...)
	for i, hash := range shareOf(all...).hashes {
		slot := int(place(hash) & 511)
		switch {
		case slot%5 >= 3:
			foreign++ // series outside the counted slots are neither counted nor refused
			if out[i] != Stored {
				t.Fatalf("series of slot %d, which tells nothing, is %v", slot, out[i])
			}
		case out[i] == Stored:
			stored++
		default:
			refused++
		}
	}
	want := int(math.Ceil(most * 308.0 / 512)) // 308 of the 512 slots are counted
	if stored != want || refused == 0 || foreign == 0 {
		t.Fatalf("%d stored, want %d; %d refused, %d of other slots", stored, want, refused, foreign)
	}
	use := db.Usage().Quotas()
	if len(use) != 1 || use[0].Key != acme || use[0].Limit != most || math.Abs(use[0].Series-most) > 2 {
		t.Fatalf("use %+v", use)
	}
}

func TestSeriesAreCountedThroughoutTheirLife(t *testing.T) {
	clk := newClock(start)
	all := whole(1024)
	q := Quota{Series: 1 << 40, Slots: all}
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: clk.now, BlockDuration: 2 * time.Hour, Quota: func(Key) Quota { return q }}
	db := reopenDB(t, cfg)
	same := func(when string, want uint64) {
		t.Helper()
		e := engineOf(t, db)
		if got, head := e.counter.countIn(all), e.db.Head().NumSeries(); got != int64(head) || head != want {
			t.Fatalf("%s: %d series counted, %d in the head, want %d", when, got, head, want)
		}
		if got := db.HeadSeries(); got != want {
			t.Fatalf("%s: %d series in all heads, want %d", when, got, want)
		}
	}
	mustStore(t, db, hosts(50, start.UnixMilli(), 1)...)
	same("after an append", 50)
	closeDB(t, db)
	if got := db.HeadSeries(); got != 0 {
		t.Fatalf("%d series in the heads of a closed DB", got)
	}
	db = reopenDB(t, cfg)
	q.Series = 10 // WAL replay ignores the series limit
	same("after a replay", 50)
	mustStore(t, db, hosts(50, start.UnixMilli()+1, 1)...)
	q.Series = 1 << 40
	mustStore(t, db, series{metric("gone"), []sample{{start.UnixMilli() + 2, 1}}})
	evict(t, db, these(series{labels: metric("gone")}), Evicted{Found: 1, Series: 1})
	same("after one was evicted", 50)
	clk.advance(8 * time.Hour)
	mustStore(t, db, series{metric("young"), []sample{{clk.now().UnixMilli(), 1}}})
	db.cutDue(t.Context())
	same("after a cut", 1)
}

func TestManySlotsAreCountedLikeFew(t *testing.T) {
	c := newSeriesCounter(&Config{}, "acme")
	rng := rand.New(rand.NewPCG(1, 2))
	parts := []*SlotSet{whole(1 << 16), NewSlotSet(64, func(s int) bool { return s%3 == 0 }), NewSlotSet(1<<16, func(s int) bool { return s%7 == 1 })}
	var live []labels.Labels
	const some = 1 << 12
	check := func() {
		t.Helper()
		for _, p := range parts {
			want := int64(0)
			for _, ls := range live {
				if p.has(c.keyOf(ls.Hash())) {
					want++
				}
			}
			if got := c.countIn(p); got != want {
				t.Fatalf("%d series in a part of %d slots, want %d", got, p.counted, want)
			}
		}
	}
	for i := range 3 * some {
		ls := labels.FromStrings("i", fmt.Sprint(i))
		c.PostCreation(ls)
		live = append(live, ls)
		if i == some/2 {
			check()
		}
	}
	check()
	gone := map[chunks.HeadSeriesRef]labels.Labels{}
	rng.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] })
	for i, ls := range live[:some] {
		gone[chunks.HeadSeriesRef(i)] = ls
	}
	live = live[some:]
	c.PostDeletion(gone)
	check()
}
