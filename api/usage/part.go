package usage

import (
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// settleTime is how long a store keeps creating the series of a slot that has just moved to it.
// Each series is created when its next sample arrives.
const settleTime = 10 * time.Minute

// moment is a snapshot of which members are live and ready. All members use the same
// snapshot to decide which replica counts a slot's series, so that each series is counted once.
type moment struct {
	// Live lists the members that are responding. Members in Unready may be missing series, because
	// they are replaying their WALs.
	Live, Unready []string
	// At is the time of the request on the requesting node's clock, in Unix milliseconds.
	At int64
}

// parts determines which of each tenant's series a store is responsible for counting in
// usage reports.
type parts struct {
	state   *state.State
	self    ring.Store
	live    map[ring.Store]bool
	unready map[ring.Store]bool
	at      int64
	settle  time.Duration // how long a replica must have held a slot to be preferred
	byTable map[*ring.Table]tsdb.Part
}

func newParts(st *state.State, self string, m moment) *parts {
	p := &parts{state: st, self: storeOf(st, self), live: map[ring.Store]bool{}, unready: map[ring.Store]bool{}, at: m.At, settle: settleTime, byTable: map[*ring.Table]tsdb.Part{}}
	for _, name := range m.Live {
		p.live[storeOf(st, name)] = true
	}
	for _, name := range m.Unready {
		p.unready[storeOf(st, name)] = true
	}
	delete(p.live, 0)
	return p
}

func storeOf(st *state.State, member string) ring.Store {
	return ring.Store(st.Member(member).GetStore())
}

func (p *parts) of(t *clusterpb.Tenant) tsdb.Part {
	part := p.ofTable(p.state.TableOf(t, t.GetRoute()))
	// A tenant that just moved to this ring or changed its shards is still recreating its series here.
	// Ignore a move time in the future, which was recorded by a clock that was ahead.
	came, moved := state.ArrivalOnRing(t)
	if p.state.GainedSeries(t, p.self, p.at-(time.Hour+settleTime).Milliseconds()) {
		came, moved = t.GetRoute().GetBeginMs(), true
	}
	if moved && came <= p.at {
		part.TenantArrived = came + settleTime.Milliseconds()
	}
	return part
}

func (p *parts) ofTable(table *ring.Table) tsdb.Part {
	if part, ok := p.byTable[table]; ok {
		return part
	}
	var part tsdb.Part
	if table != nil && p.self != 0 {
		part.Arrived = make([]int64, table.Slots())
		part.Slots = tsdb.NewSlotSet(table.Slots(), func(slot int) bool {
			counts, since := p.countsAt(table, slot)
			if counts == p.self && since > 0 {
				part.Arrived[slot] = since + settleTime.Milliseconds()
			}
			return counts == p.self
		})
	}
	p.byTable[table] = part
	return part
}

// countsAt returns the store that counts a slot's series, and since when it has held the slot. This
// is the first live replica that has all series. A replica that has held the slot for less than
// settleTime, or is replaying its WAL, may be missing series, and is chosen only if no better
// replica is live.
func (p *parts) countsAt(table *ring.Table, slot int) (st ring.Store, since int64) {
	const unready, unsettled, whole = 1, 2, 3
	replicas, best := table.At(slot).Replicas, 0
	for i := range replicas.Len() {
		next := replicas.At(i)
		held, state := table.HeldSince(slot, next, p.at), whole
		switch {
		case !p.live[next]:
			continue
		case p.unready[next]:
			state = unready
		case held > p.at-p.settle.Milliseconds():
			state = unsettled
		}
		if state > best {
			st, since, best = next, held, state
		}
	}
	return st, since
}

// slotRange identifies the slots that a tenant uses under one route, across changes of the table.
type slotRange struct {
	ringID uint64
	shards ring.Shards
}

func rangeOf(st *state.State, t *clusterpb.Tenant, r *clusterpb.Route) slotRange {
	if table := st.TableOf(t, r); table != nil {
		return slotRange{r.GetRing(), table.Shards()}
	}
	return slotRange{}
}

// shares returns, for the slots of each tenant, the fraction whose series this store counts.
func (p *parts) shares() map[slotRange]float64 {
	all := map[slotRange]float64{}
	p.state.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if counted := p.ofTable(p.state.TableOf(t, t.GetRoute())).Slots; counted != nil {
			all[rangeOf(p.state, t, t.GetRoute())] = counted.Share()
		}
		return true
	})
	return all
}
