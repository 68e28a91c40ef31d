package quorum

import (
	"slices"
	"sync"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ring"
)

// shareBytes is the size at which a share is full. Its message then stays below a megabyte plus one
// encoded series, well within gRPC's default limit.
const shareBytes = 1<<20 - 64<<10

// share holds the encoded series of a write that go to one store.
type share struct {
	store ring.Store
	// need is the minimum revision of the cluster state that the replica must have seen
	// to validate the share.
	need uint64
	// view and tenant hold the cluster state and tenant settings with which the share
	// was routed.
	view   *view.View
	tenant view.Tenant
	// frames holds the encoded series and points into buf. The share holds a reference to
	// buf until it has been sent. If series is set, both are nil until gather.
	frames []byte
	buf    *pool.Buffer
	// series holds the batch indexes of the share's series, in the order in which they
	// are sent. If it is nil, the indexes are the range [lo, hi).
	series  []uint32
	lo, hi  int
	samples int
	bytes   int   // size of the encoded series that are listed in series
	round   uint8 // routing attempt to which the share belongs, starting at 0
}

// each calls f with the batch index of each series in the share.
func (s *share) each(f func(series uint32)) {
	for i := s.lo; i < s.hi; i++ {
		f(uint32(i))
	}
	for _, i := range s.series {
		f(i)
	}
}

func (s *share) count() int { return s.hi - s.lo + len(s.series) }

// gather copies the share's series out of the batch, unless it references them. That happens just before it is
// compressed, so that all shares of a write pass through one buffer, which stays in the CPU cache.
func (s *share) gather(b *wire.Batch) *share {
	if s.buf == nil {
		s.buf = pool.Get(s.bytes)
		frames := s.buf.B
		for _, n := range s.series {
			frames = append(frames, b.Frame(b.Series[n])...)
		}
		s.frames, s.buf.B = frames, frames
	}
	return s
}

// plan is the result of routing a write: the shares to send to each store.
type plan struct {
	shares []share
	// perShare is the expected number of series in a share, or 0.
	perShare int
	// short lists the series that are not sent because their slots have fewer replicas
	// than the quorum.
	short []uint32
	// vote returns the number of replicas of a series, and how many of them must store
	// it.
	vote func(series uint32) (replicas, quorum int)
}

// route finds the replicas of a batch's series and builds their shares. The which argument lists
// the indexes of the series to route; nil means all. The frames buffer holds the batch's encoded
// series. The need argument is the result of view.Tenant.Need.
func route(r *view.Ring, tenant uint64, need uint64, b *wire.Batch, which []uint32, frames *pool.Buffer) plan {
	if which == nil && r.Whole.Len() > 0 {
		return routeWhole(r, need, b, frames)
	}
	return routeSlots(r, tenant, need, b, which)
}

// routeWhole routes a batch on a ring in which all slots have the same replicas. The shares
// reference the batch's encoded series without copying them.
func routeWhole(r *view.Ring, need uint64, b *wire.Batch, frames *pool.Buffer) plan {
	p := plan{vote: func(uint32) (int, int) { return r.Whole.Len(), r.Quorum }}
	if r.Whole.Len() < r.Quorum {
		p.short = seriesNumbers(len(b.Series))
		return p
	}
	need = max(need, r.Need)
	for lo := 0; lo < len(b.Series); {
		start, hi := b.Series[lo].Start, lo+1
		for hi < len(b.Series) && b.Series[hi].End-start <= shareBytes {
			hi++
		}
		last := b.Series[hi-1]
		samples := int(last.First + last.Samples - b.Series[lo].First)
		for i := range r.Whole.Len() {
			p.shares = append(p.shares, share{
				store: r.Whole.At(i), need: need, frames: b.Frames[start:last.End], buf: frames.Retain(),
				lo: lo, hi: hi, samples: samples,
			})
		}
		lo = hi
	}
	return p
}

// target tracks one destination store while its shares are being built.
type target struct {
	store ring.Store
	open  int // index in plan.shares of the share that is being filled; -1 if there is none
}

// routeSlots adds each series to a share for each replica of its slot.
func routeSlots(r *view.Ring, tenant uint64, need uint64, b *wire.Batch, which []uint32) plan {
	if which == nil {
		which = seriesNumbers(len(b.Series))
	}
	slotOf := func(n uint32) *ring.Slot {
		return r.Table.At(ring.KeyOf(tenant, b.Series[n].Hash).Slot(r.Table.Slots()))
	}
	p := plan{vote: func(n uint32) (int, int) {
		slot := slotOf(n)
		return slot.Replicas.Len(), slot.Quorum
	}}
	// A table with all slots is rarely in the CPU cache. In this loop, the misses overlap.
	pooled := slotLists.Get().(*[]ring.Slot)
	defer slotLists.Put(pooled)
	slots := slices.Grow((*pooled)[:0], len(which))[:len(which)]
	for i, n := range which {
		slots[i] = *slotOf(n)
	}
	*pooled = slots
	var to targets
	p.perShare = min(len(which), 16+len(which)*r.Table.At(0).Replicas.Len()*9/(8*max(r.Table.StoreCount(), 1)))
	for i, n := range which {
		slot := &slots[i]
		if isShort(slot) {
			p.short = append(p.short, n)
			continue
		}
		for j := range slot.Replicas.Len() {
			p.add(to.find(slot.Replicas.At(j)), max(need, slot.Changed), b, n)
		}
	}
	return p
}

var slotLists = sync.Pool{New: func() any { return new([]ring.Slot) }}

// isShort reports whether a slot has too few replicas to acknowledge a sample.
func isShort(slot *ring.Slot) bool { return slot.Replicas.Len() < max(slot.Quorum, 1) }

// targets holds the destination stores of a write.
type targets struct {
	all []*target
	// recent caches entries by the low bits of their store, because a search for every replica of
	// every series would take as long as copying the series.
	recent [128]*target
}

// find returns the entry for a destination store, and adds it if it is missing.
func (ts *targets) find(store ring.Store) *target {
	cached := &ts.recent[int(store)%len(ts.recent)]
	if *cached == nil || (*cached).store != store {
		k := slices.IndexFunc(ts.all, func(t *target) bool { return t.store == store })
		if k < 0 {
			k, ts.all = len(ts.all), append(ts.all, &target{store: store, open: -1})
		}
		*cached = ts.all[k]
	}
	return *cached
}

// add adds a series to the destination store's current share, or to a new share if the current one
// is full.
func (p *plan) add(t *target, need uint64, b *wire.Batch, n uint32) {
	s := b.Series[n]
	size := int(s.End - s.Start)
	if t.open < 0 || p.shares[t.open].bytes+size > shareBytes {
		t.open = len(p.shares)
		p.shares = append(p.shares, share{store: t.store, series: make([]uint32, 0, min(p.perShare, shareBytes/size))})
	}
	sh := &p.shares[t.open]
	sh.series = append(sh.series, n)
	sh.bytes += size
	sh.samples += int(s.Samples)
	sh.need = max(sh.need, need)
}

// seriesNumbers returns the numbers from 0 to n-1.
func seriesNumbers(n int) []uint32 {
	all := make([]uint32, n)
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}
