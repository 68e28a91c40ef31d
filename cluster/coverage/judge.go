package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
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
	// Salvaged means that a target has copied all samples that were left after an accepted loss.
	Salvaged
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
	Level Level // Damaged, Salvaged, Cut or Fetched
	// Refetched says that the store has fetched its epochs as a target again since the loss, so that the gap
	// counts only for a replica.
	Refetched bool
	// Noticed orders the losses of a store. An acceptance covers no loss that was noticed later.
	Noticed int64
}

// Copy is a store's data on one node, which is the store's own node or a custodian.
type Copy struct {
	// Node is the number of the node's own store.
	Node ring.Store
	// Silent says that the node does not answer. Gaps then has its last reported gaps.
	Silent bool
	Gaps   []Gap
	// Backfills has the gaps of the store as a target, by the revision of the assignment. The time
	// before the watermark is a gap, and so is all time without an entry.
	Backfills map[uint64][]Gap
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

// Replica is the state of one replica or target in a Part.
type Replica struct {
	Store ring.Store
	Level Level
	// Possible is the level that the replica would have if every member answered.
	Possible Level
	// Nodes have the copies that are at Level.
	Nodes ring.Set
	// Pending says that a target has not copied the samples yet.
	Pending bool
	// Noticed is the highest Gap.Noticed of the store's gaps.
	Noticed int64
}

// Part is some slots and a period of sample times in which the state of the replicas does not change.
type Part struct {
	Source
	// Span has the slots and their holders. It is nil unless the source has the kind Epochs.
	Span     *ring.Span
	Replicas []Replica
	// Targets are those that are members. One finished target replaces a read quorum.
	Targets []Replica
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
	// Skip leaves out the spans for which it returns true. It may be nil.
	Skip func(*ring.Span) bool
}

// Judge returns the parts of a source with their verdicts.
func (v View) Judge(s Source) []Part { return v.judge(s, false) }

// Faults returns the parts of a source that are not Complete. It is faster than Judge.
func (v View) Faults(s Source) []Part {
	return slices.DeleteFunc(v.judge(s, true), func(p Part) bool { return p.Verdict == Complete })
}

// judge leaves out epochs with a whole read quorum or a whole target if onlyFaults is set.
func (v View) judge(s Source, onlyFaults bool) (parts []Part) {
	whole := func(h ring.Target, p ring.Period) bool {
		return onlyFaults && slices.ContainsFunc(v.Copies(h.Store), func(c Copy) bool {
			gaps, begun := c.Backfills[h.Revision]
			return !c.Silent && c.Level(p) == Whole && (h.Revision == 0 || begun && lowest(gaps, p) == Whole)
		})
	}
	switch s.Kind {
	case Epochs:
		replica := func(of ring.Store, p ring.Period) bool { return whole(ring.Target{Store: of}, p) }
		for _, m := range s.Ring.Table.Complete(s.Period, sinceAny(v.State.Reach(), v.Now), replica) {
			if v.Skip != nil && v.Skip(m.Span) {
				continue
			}
			if !slices.ContainsFunc(m.Span.Targets, func(t ring.Target) bool { return whole(t, m.Period) }) {
				parts = v.split(parts, Part{Source: Source{Epochs, s.Ring, m.Period}, Span: m.Span, Need: m.Need}, m.Span.Replicas.Append(nil)...)
			}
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

// holder is what is known about a replica or a target during a whole epoch.
type holder struct {
	ring.Target // the revision of a replica is 0
	copies      []Copy
	accepted    []*clusterpb.AcceptedLoss
}

// at judges the holder in a period in which no gap and no accepted loss begins or ends.
func (h holder) at(p ring.Period) (r Replica) {
	noticed := int64(0)
	for _, c := range h.copies {
		for _, g := range c.Gaps {
			if g.Touches(p) {
				noticed = max(noticed, g.Noticed)
			}
		}
	}
	waived := slices.ContainsFunc(h.accepted, func(l *clusterpb.AcceptedLoss) bool {
		return noticed <= l.GetNoticedMs() && p.Touches(ring.Period{Begin: l.GetBeginMs(), End: l.GetEndMs()})
	})
	if h.Revision == 0 {
		r = replicaOf(h.Store, h.copies, p, waived)
	} else {
		r = targetOf(h.Target, h.copies[0], p, waived)
	}
	r.Noticed = noticed
	return r
}

// holdersOf returns the given replicas, and the targets of an epoch that are members.
func (v View) holdersOf(epoch Part, replicas []ring.Store) []holder {
	all := make([]holder, 0, 2*len(replicas))
	add := func(t ring.Target, copies []Copy) {
		all = append(all, holder{t, copies, v.State.AcceptedLosses(epoch.RingID(), v.Tenant, t.Store)})
	}
	for _, s := range replicas {
		add(ring.Target{Store: s}, v.Copies(s))
	}
	if epoch.Span == nil {
		return all
	}
	for _, t := range epoch.Span.Targets {
		copies := v.Copies(t.Store)
		if i := slices.IndexFunc(copies, func(c Copy) bool { return c.Node == t.Store }); i >= 0 {
			add(t, copies[i:i+1])
		}
	}
	return all
}

// split divides an epoch wherever a gap or an accepted loss begins or ends, and appends the parts.
// The holders' gaps may lie at different times, so that enough of them are whole at each moment.
func (v View) split(parts []Part, epoch Part, replicas ...ring.Store) []Part {
	holders, begins := v.holdersOf(epoch, replicas), []int64{epoch.Period.Begin, epoch.Period.End + 1}
	divide := func(p ring.Period) {
		if common, ok := Intersect(p, epoch.Period); ok {
			begins = append(begins, common.Begin, common.End+1)
		}
	}
	for _, h := range holders {
		for _, c := range h.copies {
			for _, gaps := range [][]Gap{c.Gaps, c.Backfills[h.Revision]} {
				for _, g := range gaps {
					divide(g.Period)
				}
			}
		}
		for _, l := range h.accepted {
			divide(ring.Period{Begin: l.GetBeginMs(), End: l.GetEndMs()})
		}
	}
	slices.Sort(begins)
	begins = slices.Compact(begins)
	for k := range len(begins) - 1 {
		part := epoch
		part.Period, part.Replicas = ring.Period{Begin: begins[k], End: begins[k+1] - 1}, make([]Replica, 0, len(replicas))
		for _, h := range holders {
			if h.Revision == 0 {
				part.Replicas = append(part.Replicas, h.at(part.Period))
			} else {
				part.Targets = append(part.Targets, h.at(part.Period))
			}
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
func (c Copy) Level(p ring.Period) Level { return lowest(c.Gaps, p) }

func lowest(gaps []Gap, p ring.Period) Level {
	level := Whole
	for _, g := range gaps {
		if g.Touches(p) {
			level = min(level, g.Level)
		}
	}
	return level
}

// targetOf judges a target. Power cuts do not matter, because it syncs its disk before its watermark.
func targetOf(t ring.Target, c Copy, p ring.Period, waived bool) Replica {
	r := Replica{Store: t.Store}
	if gaps, begun := c.Backfills[t.Revision]; begun || c.Silent && c.Backfills == nil { // one that was never heard may have all
		r.Possible = lowest(gaps, p)
	}
	r.Pending = r.Possible == Damaged
	lost := slices.ContainsFunc(c.Gaps, func(g Gap) bool { return g.Level == Damaged && !g.Refetched && g.Touches(p) })
	if !r.Pending && lost {
		if r.Possible = Damaged; waived {
			r.Possible = Waived
		}
	}
	if r.Level = Silent; !c.Silent {
		r.Level, r.Nodes = r.Possible, ring.SetOf(t.Store)
	}
	return r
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
	var replicas, targets [Whole + 1]int
	for _, r := range p.Replicas {
		replicas[level(r)]++
	}
	for _, t := range p.Targets {
		targets[level(t)]++
	}
	switch {
	case targets[Whole] > 0 || replicas[Whole] >= p.Need:
		return Complete
	case targets[Fetched] > 0 || replicas[Whole]+replicas[Fetched] >= p.Need,
		replicas[Silent]+replicas[Waived]+replicas[Damaged] == 0:
		return PowerCut
	case targets[Salvaged] > 0:
		return Accepted
	case replicas[Silent]+targets[Silent] > 0: // without a read quorum, any holder may be the only one with a sample
		return Unavailable
	case replicas[Damaged] > 0 && targets[Waived] == 0: // a target that was finished has replaced the replicas
		return Unavailable
	default:
		return Accepted
	}
}

// Holders returns the replicas and the targets. A store may be both.
func (p Part) Holders() []Replica { return slices.Concat(p.Replicas, p.Targets) }

// Stores returns the holders that are at one of the levels.
func (p Part) Stores(levels ...Level) (stores []ring.Store) {
	for _, r := range p.Holders() {
		if slices.Contains(levels, r.Level) && !slices.Contains(stores, r.Store) {
			stores = append(stores, r.Store)
		}
	}
	return stores
}
