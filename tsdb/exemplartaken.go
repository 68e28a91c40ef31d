package tsdb

import (
	"cmp"
	"hash/maphash"
	"math"

	"github.com/prometheus/prometheus/model/exemplar"
)

// takenExemplars tracks the exemplars that the TSDB accepted most recently, in order to determine
// the outcome of new exemplars. The TSDB silently drops some exemplars on commit, and can find an
// exemplar only by scanning all of them.
type takenExemplars struct {
	seed   maphash.Seed
	known  recentMap[struct{}]      // hashes of whole exemplars, and of (series, timestamp) pairs
	newest recentMap[exemplarOrder] // newest exemplar by series hash
}

// exemplarOrder is the key by which the TSDB orders the exemplars of a series.
type exemplarOrder struct {
	t     int64
	value float64
	hash  uint64 // hash of the exemplar's labels
}

func orderOf(e exemplar.Exemplar) exemplarOrder { return exemplarOrder{e.Ts, e.Value, e.Labels.Hash()} }

func (o exemplarOrder) compare(p exemplarOrder) int {
	return cmp.Or(cmp.Compare(o.t, p.t), cmp.Compare(o.value, p.value), cmp.Compare(o.hash, p.hash))
}

// exemplarID identifies an exemplar of a series. It is equal to itself also if the value is NaN.
type exemplarID [4]uint64

func (o exemplarOrder) id(series uint64) exemplarID {
	return exemplarID{series, uint64(o.t), math.Float64bits(o.value), o.hash}
}

func newTakenExemplars() takenExemplars { return takenExemplars{seed: maphash.MakeSeed()} }

// has reports whether an exemplar was stored before.
func (x *takenExemplars) has(series uint64, e exemplarOrder) bool {
	return x.known.has(maphash.Comparable(x.seed, e.id(series)))
}

// take returns the outcome of an exemplar: Stored if it is stored now or was stored before,
// and Conflict otherwise. The accepted argument tells whether the TSDB accepted the exemplar before
// the commit. The window argument limits how far, in milliseconds, an exemplar may lag behind the
// newest exemplar of its series. The boolean result is true if the exemplar was newly stored.
func (x *takenExemplars) take(series uint64, e exemplarOrder, accepted bool, window int64) (o Outcome, fresh bool) {
	exact := maphash.Comparable(x.seed, e.id(series))
	at := maphash.Comparable(x.seed, [2]uint64{series, uint64(e.t)})
	if x.known.has(exact) {
		return Stored, false
	}
	last, some := x.newest.get(series)
	late := some && e.compare(last) < 0
	if !accepted || late && (e.t <= last.t-window || x.known.has(at)) {
		return Conflict, false
	}
	x.known.put(exact, struct{}{})
	x.known.put(at, struct{}{})
	if !late {
		x.newest.put(series, e)
	}
	return Stored, true
}

// limit sizes the maps for an exemplar buffer of n entries. At least n/2 exemplars are tracked.
func (x *takenExemplars) limit(n int64) {
	x.newest.limit = max(int(n/2), minRing)
	x.known.limit = 2 * x.newest.limit
}

// recentMap is a map that keeps only its newest entries: at least as many as its limit field, and
// at most twice that number.
type recentMap[V any] struct {
	limit       int
	now, before map[uint64]V
}

func (m *recentMap[V]) get(k uint64) (v V, ok bool) {
	if v, ok = m.now[k]; !ok {
		v, ok = m.before[k]
	}
	return v, ok
}

func (m *recentMap[V]) has(k uint64) bool {
	_, ok := m.get(k)
	return ok
}

func (m *recentMap[V]) put(k uint64, v V) {
	if m.now == nil || len(m.now) >= m.limit {
		m.before, m.now = m.now, map[uint64]V{}
	}
	m.now[k] = v
}
