package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Level describes how complete a replica's samples are at a point in time. Higher levels are
// better.
type Level int

const (
	// Damaged means that the store has lost samples that another replica may have, or that no copy
	// of the store is left.
	Damaged Level = iota
	// Waived means that the store is Damaged and an operator has accepted the loss.
	Waived
	// Silent means that a node that may have the samples is not responding.
	Silent
	// Salvaged means that a backfill target has copied all samples that survived an accepted loss.
	Salvaged
	// Cut means that the end of the WAL may have been lost in a power failure.
	Cut
	// Fetched means that the store was Cut and has since fetched the samples that survived on the
	// other replicas.
	Fetched
	// Whole means that the replica has every sample that it has acknowledged.
	Whole
)

// Gap is a range of sample timestamps in which a copy may be incomplete.
type Gap struct {
	ring.Period
	Level Level // one of Damaged, Salvaged, Cut and Fetched
	// Refetched is true if the store has repeated its backfills since the loss. The gap then only
	// applies to epochs in which the store is a replica, not a target.
	Refetched bool
	// Noticed is when the loss was detected, and orders a store's losses. Accepting a loss does not
	// cover losses detected later.
	Noticed int64
}

// Copy is a store's data on one node: either the store's own node or a custodian.
type Copy struct {
	// Node identifies the node that has the copy, by the number of that node's own store.
	Node ring.Store
	// Silent is true if the node is not responding. Gaps then holds the gaps that it last reported.
	Silent bool
	Gaps   []Gap
	// Backfills maps the revision of each target assignment to the gaps in that backfill. The time
	// before the watermark is a gap. An assignment without an entry has not started.
	Backfills map[uint64][]Gap
}

// Verdict is the result of evaluating a Part. Higher values are worse.
type Verdict int

const (
	// Complete means that the responding copies have every acknowledged sample.
	Complete Verdict = iota
	// PowerCut means that the only missing samples were lost on all replicas in power failures.
	PowerCut
	// Accepted means that an operator has accepted the loss of all missing samples.
	Accepted
	// Unavailable means that a complete result needs nodes that are not responding. Queries fail
	// with 503.
	Unavailable
	// Lost means that the samples could not be read completely even if every member responded.
	// Queries fail with 503.
	Lost
)

// Replica is the state of one replica or target in a Part.
type Replica struct {
	Store ring.Store
	Level Level
	// Possible is the level that the replica would have if every member responded.
	Possible Level
	// Nodes is the set of responding nodes whose copy of the store is at Level.
	Nodes ring.Set
	// Pending is true for a backfill target that has not copied the samples yet.
	Pending bool
	// Noticed is the highest Gap.Noticed of the store's gaps.
	Noticed int64
}

// Part is a set of slots and a range of sample timestamps in which the state of the replicas is
// constant.
type Part struct {
	Source
	// Span holds the slots with their replicas and targets. It is nil unless the source's kind is
	// Epochs.
	Span     *ring.Span
	Replicas []Replica
	// Targets lists the backfill targets that are still members. One finished target can replace a
	// read quorum.
	Targets []Replica
	// Need is the read quorum: the number of replicas that is guaranteed to overlap every write
	// quorum.
	Need    int
	Verdict Verdict
}

// View is the input to Judge: the control state and the copies of one tenant's data.
type View struct {
	State *state.State
	// Now is the cluster time in Unix milliseconds.
	Now int64
	// Tenant selects which accepted losses apply. "" selects only the losses accepted for all
	// tenants.
	Tenant string
	// Copies returns the copies of a store, or nil if no member has its data.
	Copies func(of ring.Store) []Copy
	// Skip, if not nil, excludes the spans for which it returns true.
	Skip func(*ring.Span) bool
}

// Judge returns the parts of a source with their verdicts.
func (v View) Judge(s Source) []Part { return v.judge(s, false) }

// Faults returns the parts of a source that are not Complete. It is faster than Judge.
func (v View) Faults(s Source) []Part {
	return slices.DeleteFunc(v.judge(s, true), func(p Part) bool { return p.Verdict == Complete })
}

// judge implements Judge and Faults. If onlyFaults is set, it skips epochs that have a complete
// read quorum or a complete target.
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

// holder is a replica or a backfill target of an epoch, with its copies and accepted losses.
type holder struct {
	ring.Target // Revision is 0 for a replica
	copies      []Copy
	accepted    []*clusterpb.AcceptedLoss
}

// at returns the holder's state in a period. No gap or accepted loss may start or end within the
// period.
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

// holdersOf returns a holder for each of the given replicas and for each of the epoch's targets
// that is still a member.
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

// split divides an epoch wherever a gap or an accepted loss starts or ends, and appends the
// resulting parts. Splitting matters because holders can have gaps at different times and still
// form a complete quorum at every moment.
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

// targetOf returns the state of a backfill target. It ignores power failures, because a target
// syncs its data to disk before it saves its watermark.
func targetOf(t ring.Target, c Copy, p ring.Period, waived bool) Replica {
	r := Replica{Store: t.Store}
	if gaps, begun := c.Backfills[t.Revision]; begun || c.Silent && c.Backfills == nil { // a silent target that has never reported may have finished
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

// replicaOf returns the state of a replica according to its best copy. A silent copy ranks above an
// accepted loss, because even a damaged copy may hold samples that exist nowhere else.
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

// verdict applies the completeness rule that all reads share. It never returns Lost.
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
	case replicas[Silent]+targets[Silent] > 0: // without a read quorum, a silent holder may have the only copy of a sample
		return Unavailable
	case replicas[Damaged] > 0 && targets[Waived] == 0: // ignore damaged replicas if a finished target had replaced them and its loss was accepted
		return Unavailable
	default:
		return Accepted
	}
}

// Holders returns the part's replicas and backfill targets. A store may appear as both.
func (p Part) Holders() []Replica { return slices.Concat(p.Replicas, p.Targets) }

// Stores returns the stores of the replicas and targets that are at one of the given levels.
func (p Part) Stores(levels ...Level) (stores []ring.Store) {
	for _, r := range p.Holders() {
		if slices.Contains(levels, r.Level) && !slices.Contains(stores, r.Store) {
			stores = append(stores, r.Store)
		}
	}
	return stores
}
