package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// Level says how much a replica has of the samples of a moment. A higher level is better.
type Level int

const (
	// Damaged means that samples were lost which another replica may have, or that no copy is left.
	Damaged Level = iota
	// Waived is Damaged after an operator has accepted the loss.
	Waived
	// Silent means that a node which may have the samples does not answer.
	Silent
	// Cut means that a power cut may have taken the end of the log.
	Cut
	// Fetched is Cut after the store has fetched what the other replicas had left.
	Fetched
	// Whole means that the replica has every sample that it has acknowledged.
	Whole
)

// Gap is a period of sample times in which a copy is not whole.
type Gap struct {
	ring.Period
	Level Level // Damaged, Cut or Fetched
}

// Copy is a store's data on one node, which is the store's own node or a custodian.
type Copy struct {
	// Node is the number of the node's own store.
	Node ring.Store
	// Silent says that the node does not answer. Its gaps are those that it reported last.
	Silent bool
	Gaps   []Gap
}

// Verdict is the judgement about a Part. A higher verdict is worse.
type Verdict int

const (
	// Complete means that the answering copies have every acknowledged sample.
	Complete Verdict = iota
	// PowerCut means that they lack only what power cuts took from all replicas.
	PowerCut
	// Accepted means that they lack only samples whose loss an operator has accepted.
	Accepted
	// Unavailable means that silent nodes are needed. Queries get 503.
	Unavailable
	// Lost means that the samples could not be read even if every member answered. Queries get 503.
	Lost
)

// Replica is the state of one store in a Part.
type Replica struct {
	Store ring.Store
	Level Level
	// Possible is the level that the replica would have if every member answered.
	Possible Level
	// Nodes have the copies that are at Level.
	Nodes ring.Set
}

// Part is some slots and a period of sample times in which the state of the replicas does not change.
type Part struct {
	Source
	Slots    []int
	Replicas []Replica
	// Need is the read quorum: so many replicas include one of each write quorum.
	Need    int
	Verdict Verdict
}

// View is the input of a judgement: the control state and the copies of one tenant.
type View struct {
	State *state.State
	// Now is the cluster time in Unix milliseconds.
	Now int64
	// Tenant selects the accepted losses. "" selects only the losses of all tenants.
	Tenant string
	// Copies returns the copies of a store. It returns none if no member has the store.
	Copies func(of ring.Store) []Copy
}

// Judge returns the parts of a source with their verdicts.
func (v View) Judge(s Source) []Part {
	return v.judge(s, func(ring.Store, ring.Period) bool { return false })
}

// Faults returns the parts of a source that are not Complete. It is faster than Judge.
func (v View) Faults(s Source) []Part {
	parts := v.judge(s, func(of ring.Store, p ring.Period) bool {
		return slices.ContainsFunc(v.Copies(of), func(c Copy) bool { return !c.Silent && c.Level(p) == Whole })
	})
	return slices.DeleteFunc(parts, func(p Part) bool { return p.Verdict == Complete })
}

// judge leaves out epochs in which a read quorum passes the test skip.
func (v View) judge(s Source, skip func(ring.Store, ring.Period) bool) (parts []Part) {
	switch s.Kind {
	case Epochs:
		for _, m := range s.Ring.Table.Complete(s.Period, sinceAny(v.State.Reach(), v.Now), skip) {
			parts = v.split(parts, Part{Source: Source{Epochs, s.Ring, m.Period}, Slots: m.Slots, Need: m.Need}, m.Replicas.Append(nil)...)
		}
	case Recovery:
		for _, m := range v.State.Members() {
			parts = v.split(parts, Part{Source: s, Need: 1}, state.StoreOf(m.GetStore()))
		}
	case Forgotten:
		parts = v.split(parts, Part{Source: s, Need: 1}, 0) // no store has the number 0
	}
	return parts
}

// split divides an epoch wherever a gap or an accepted loss begins or ends, and appends the parts.
// The replicas' gaps may lie at different times, so that enough of them are whole at each moment.
func (v View) split(parts []Part, epoch Part, stores ...ring.Store) []Part {
	type known struct {
		store  ring.Store
		copies []Copy
		waived []ring.Period
	}
	replicas := make([]known, 0, len(stores))
	begins := []int64{epoch.Period.Begin}
	divide := func(p ring.Period) {
		if common, ok := Intersect(p, epoch.Period); ok {
			begins = append(begins, common.Begin, common.End+1)
		}
	}
	for _, s := range stores {
		r := known{s, v.Copies(s), v.State.AcceptedPeriods(epoch.RingID(), v.Tenant, s)}
		replicas = append(replicas, r)
		for _, c := range r.copies {
			for _, g := range c.Gaps {
				divide(g.Period)
			}
		}
		for _, p := range r.waived {
			divide(p)
		}
	}
	begins = append(begins, epoch.Period.End+1)
	slices.Sort(begins)
	begins = slices.Compact(begins)
	for k := range len(begins) - 1 {
		part := epoch
		part.Period, part.Replicas = ring.Period{Begin: begins[k], End: begins[k+1] - 1}, make([]Replica, 0, len(stores))
		for _, r := range replicas {
			part.Replicas = append(part.Replicas, replicaOf(r.store, r.copies, part.Period, slices.ContainsFunc(r.waived, part.Period.Touches)))
		}
		if part.Verdict = part.verdict(func(r Replica) Level { return r.Level }); part.Verdict == Unavailable &&
			part.verdict(func(r Replica) Level { return r.Possible }) == Unavailable {
			part.Verdict = Lost
		}
		parts = append(parts, part)
	}
	return parts
}

// Level returns the lowest level of a copy in a period.
func (c Copy) Level(p ring.Period) Level {
	level := Whole
	for _, g := range c.Gaps {
		if g.Touches(p) {
			level = min(level, g.Level)
		}
	}
	return level
}

// replicaOf takes the best copy. A silent copy outranks an accepted loss, because even a damaged
// copy may be the only one of some samples.
func replicaOf(store ring.Store, copies []Copy, p ring.Period, waived bool) Replica {
	r := Replica{Store: store}
	if waived {
		r.Level, r.Possible = Waived, Waived
	}
	for _, c := range copies {
		level := c.Level(p)
		if level == Damaged && waived {
			level = Waived
		}
		r.Possible = max(r.Possible, level)
		if c.Silent {
			level = Silent
		}
		if level > r.Level {
			r.Level, r.Nodes = level, ring.Set{}
		}
		if level == r.Level && !c.Silent {
			r.Nodes = r.Nodes.With(c.Node)
		}
	}
	return r
}

// verdict is the rule of all reads. It never returns Lost.
func (p Part) verdict(level func(Replica) Level) Verdict {
	var count [Whole + 1]int
	for _, r := range p.Replicas {
		count[level(r)]++
	}
	switch {
	case count[Whole] >= p.Need:
		return Complete
	case count[Whole]+count[Fetched] >= p.Need:
		return PowerCut
	case count[Silent]+count[Damaged] > 0: // without a read quorum, any replica may be the only one with a sample
		return Unavailable
	case count[Waived] > 0:
		return Accepted
	default:
		return PowerCut
	}
}

// Stores returns the replicas that are at one of the levels.
func (p Part) Stores(levels ...Level) (stores []ring.Store) {
	for _, r := range p.Replicas {
		if slices.Contains(levels, r.Level) {
			stores = append(stores, r.Store)
		}
	}
	return stores
}
