package quorum

import (
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// maxMissedMinutes limits how many individual minutes with missing samples are recorded per store.
// Samples may be a day old, so this is enough for an outage of four hours. Older minutes are merged
// into one period.
const maxMissedMinutes = 1700

// Missed records, for each store, the timestamps (as Unix minutes) of samples that this node sent
// and the store did not confirm. The store requests this list, compares its data for those minutes
// with the other replicas, and fetches the missing samples. The repair process saves the record to
// disk so that it survives a restart.
type Missed struct {
	mu     sync.Mutex
	stores map[ring.Store]*missedTimes
}

// NewMissed returns an empty record of the samples that stores have missed.
func NewMissed() *Missed { return &Missed{stores: map[ring.Store]*missedTimes{}} }

// missedTimes holds the timestamps, truncated to Unix minutes, at which one store may be missing
// samples. The store fetches them as numbered lists, and confirms a list after repairing its time
// ranges. The map holds, for each minute, the lowest list number that the store must confirm for that
// minute to be removed.
type missedTimes struct {
	minutes map[int64]uint64
	// older is one time range that spans all minutes evicted from the map of missed
	// minutes, including the minutes between them. Its list number is 0 if nothing was evicted.
	older struct {
		from, to int64
		list     uint64
	}
	// written is the wall-clock period in which the missed samples were written. The
	// later field is the part of that period since the store last fetched its list of minutes to
	// repair.
	written, later ring.Period

	start uint64 // random base of the numbers that identify responses to the store; every response has a higher number
	list  uint64 // number of the newest response that told the store which time ranges to repair
	last  time.Time
}

// Answer returns the time ranges in which a store may be missing samples. The filled argument is
// the number of an earlier response whose ranges the store has since repaired; those ranges are
// dropped, unless more samples were missed in them after that response. The response is empty if
// the store is missing nothing.
func (m *Missed) Answer(store ring.Store, filled uint64) *peerpb.MissedResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.stores[store]
	if t == nil {
		return &peerpb.MissedResponse{}
	}
	if filled > t.start && filled <= t.list {
		t.drop(filled)
	}
	if t.count() == 0 {
		delete(m.stores, store)
		return &peerpb.MissedResponse{}
	}
	t.list = t.older.list
	for _, list := range t.minutes {
		t.list = max(t.list, list)
	}
	t.later = ring.Period{}
	return &peerpb.MissedResponse{
		Number: t.list, Times: t.intervals(), QuietMs: time.Since(t.last).Milliseconds(), WrittenFrom: t.written.Begin, WrittenTo: t.written.End,
	}
}

// Stores returns, for each store, the number of minutes in which it may be missing samples. Stores
// that are missing nothing are omitted.
func (m *Missed) Stores() map[ring.Store]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make(map[ring.Store]int, len(m.stores))
	for store, t := range m.stores {
		out[store] = t.count()
	}
	return out
}

// Summaries returns a heartbeat's entry for each store that may be missing samples. idOf returns a store's ID.
func (m *Missed) Summaries(idOf func(ring.Store) []byte) (out []*clusterpb.MissedStore) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for store, t := range m.stores {
		s := &clusterpb.MissedStore{Store: idOf(store), Minutes: int64(t.count())}
		if s.Minutes > 0 {
			s.MinTime, s.MaxTime = t.bounds()
			s.WrittenFrom, s.WrittenTo = t.written.Begin, t.written.End
		}
		out = append(out, s)
	}
	return out
}

// forget drops the records of stores that are no longer known.
func (m *Missed) forget(known func(ring.Store) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.stores, func(store ring.Store, _ *missedTimes) bool { return !known(store) })
}

// note records that a store has missed the encoded samples, so that the minutes of their timestamps
// get repaired. It includes start timestamps, because replicas store zero samples at those times.
func (m *Missed) note(store ring.Store, frames []byte) {
	minutes, last := map[int64]bool{}, int64(0)
	add := func(ms int64) {
		if minute := ms / time.Minute.Milliseconds(); minute != last {
			minutes[minute], last = true, minute
		}
	}
	for r := wire.NewReader(frames); r.Next(); {
		if start := r.Start(); start != 0 {
			add(start)
		}
		for ms, ok := r.Time(); ok; ms, ok = r.Time() {
			add(ms)
		}
	}
	if len(minutes) > 0 { // exemplars and metadata are not repaired, so a share without samples is not recorded
		now := time.Now().UnixMilli()
		m.Add(store, maps.Keys(minutes), ring.Period{Begin: now, End: now})
	}
}

// Add records Unix minutes in which a store is missing samples. The written argument is the
// wall-clock period in which those samples were written.
func (m *Missed) Add(store ring.Store, minutes iter.Seq[int64], written ring.Period) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.stores[store]
	if t == nil {
		// Start numbering at random, so that a store cannot accidentally confirm a list of minutes
		// to repair that it received before this process restarted.
		start := 1 + rand.Uint64N(1<<62)
		t = &missedTimes{minutes: map[int64]uint64{}, start: start, list: start}
		m.stores[store] = t
	}
	t.last = time.Now()
	t.written, t.later = union(t.written, written), union(t.later, written)
	for minute := range minutes {
		t.add(minute)
	}
}

func (t *missedTimes) add(minute int64) {
	next := t.list + 1
	if t.older.list != 0 && minute <= t.older.to {
		t.older.from, t.older.list = min(t.older.from, minute), next
		return
	}
	t.minutes[minute] = next
	if len(t.minutes) <= maxMissedMinutes {
		return
	}
	oldest := slices.Min(slices.Collect(maps.Keys(t.minutes)))
	if t.older.list == 0 {
		t.older.from = oldest
	}
	t.older.to, t.older.list = oldest, max(t.older.list, t.minutes[oldest])
	delete(t.minutes, oldest)
}

// union returns the smallest period that contains a and b. If a is the zero period, it returns b.
func union(a, b ring.Period) ring.Period {
	if a == (ring.Period{}) {
		return b
	}
	return ring.Period{Begin: min(a.Begin, b.Begin), End: max(a.End, b.End)}
}

// drop removes the minutes that the store has confirmed as repaired, given the number of the list
// that it fetched. Minutes in which it has missed more samples since are kept.
func (t *missedTimes) drop(list uint64) {
	if list == t.list && t.later != (ring.Period{}) {
		t.written = t.later
	}
	maps.DeleteFunc(t.minutes, func(_ int64, first uint64) bool { return first <= list })
	if t.older.list <= list {
		t.older.list = 0
	}
}

func (t *missedTimes) count() int {
	if t.older.list == 0 {
		return len(t.minutes)
	}
	return len(t.minutes) + int(t.older.to-t.older.from) + 1
}

// bounds returns the first and the last millisecond of the missed minutes, of which there must be at least one.
func (t *missedTimes) bounds() (mint, maxt int64) {
	first, last := int64(math.MaxInt64), int64(math.MinInt64)
	if t.older.list != 0 {
		first, last = t.older.from, t.older.to
	}
	for minute := range t.minutes {
		first = min(first, minute)
		last = max(last, minute)
	}
	return first * time.Minute.Milliseconds(), (last+1)*time.Minute.Milliseconds() - 1
}

// intervals returns the missed times in ascending order, with consecutive minutes merged into one
// interval.
func (t *missedTimes) intervals() []*peerpb.Interval {
	const minute = int64(time.Minute / time.Millisecond)
	var out []*peerpb.Interval
	add := func(from, to int64) {
		if n := len(out); n > 0 && out[n-1].MaxTime+1 == from*minute {
			out[n-1].MaxTime = (to+1)*minute - 1
			return
		}
		out = append(out, &peerpb.Interval{MinTime: from * minute, MaxTime: (to+1)*minute - 1})
	}
	if t.older.list != 0 {
		add(t.older.from, t.older.to)
	}
	for _, m := range slices.Sorted(maps.Keys(t.minutes)) {
		add(m, m)
	}
	return out
}
