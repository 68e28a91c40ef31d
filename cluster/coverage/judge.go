package coverage

import (
	"iter"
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
	// Waived means that the store has lost samples and an operator has accepted the loss.
	Waived
	// Silent means that a node that may have the samples is not responding.
	Silent
	// Salvaged means that this store has copied, as a target, all samples that survived an
	// operator-accepted data loss.
	Salvaged
	// Cut means that the end of the WAL may have been lost in a power failure.
	Cut
	// Fetched means that the store may have lost the end of its WAL in a power failure, and has
	// since fetched the samples that survived on the other replicas.
	Fetched
	// Whole means that the replica has every sample that it has acknowledged.
	Whole
)

// Gap is a range of sample timestamps in which a copy may be incomplete.
type Gap struct {
	ring.Period
	Level Level // why samples are missing: one of Damaged, Salvaged, Cut and Fetched
	// Refetched is true if, since losing the samples, the store has copied again the data that it had
	// received by copying. The loss then affects only epochs in which the store was an original replica.
	Refetched bool
	// Noticed is when the loss of samples was detected, and orders a store's losses. An operator's
	// acceptance of a loss does not cover losses detected later.
	Noticed int64
	// WrittenFrom is the earliest time at which the missing samples were written, or 0 if unknown.
	WrittenFrom int64
}

// Copy describes a store's data on one node: either the store's own node, or a node that keeps the
// blocks of a departed store.
type Copy struct {
	// Node identifies the node that has the copy, by the number of that node's own store.
	Node ring.Store
	// Silent is true if the node is not responding. The Gaps field then holds the missing time
	// ranges that it last reported.
	Silent bool
	Gaps   []Gap
	// Uncopied holds the time ranges that each copy assignment has not copied yet, including the time
	// before its watermark. The key is the revision at which the assignment was made. An assignment
	// without an entry has not started.
	Uncopied map[uint64][]Gap
}

// Verdict states whether the samples of some slots in a time range can be read completely. Higher
// values are worse.
type Verdict int

const (
	// Complete means that the responding copies have every acknowledged sample.
	Complete Verdict = iota
	// PowerCut means that samples may be missing, but only those that all replicas lost in power failures.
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

// Replica describes how complete one store's copy of some slots is in a time range. The store is an
// original replica or receives the samples by copying.
type Replica struct {
	Store ring.Store
	Level Level
	// Possible is how complete the replica would be if every member responded.
	Possible Level
	// Nodes is the set of responding nodes whose copy of the store is as complete as the Level
	// field states.
	Nodes ring.Set
	// Pending is true for a store that is to receive the samples by copying and has not copied
	// them yet.
	Pending bool
	// Noticed is the most recent time at which a loss of samples in this range was detected on the
	// store.
	Noticed int64
}

// Part is a set of slots and a range of sample timestamps in which the state of the replicas is
// constant.
type Part struct {
	Source
	// Span holds the slots with their replicas and the stores that copy them. It is nil unless
	// the stores are known from a ring's epochs.
	Span     *ring.Span
	Replicas []Replica
	// Targets lists the current members' stores that receive these samples by copying. One
	// finished target can replace a read quorum.
	Targets []Replica
	// Need is the read quorum: the number of replicas that is guaranteed to overlap every write
	// quorum.
	Need    int
	Verdict Verdict
}

// View is the input for checking whether a tenant's samples can be read completely: the control
// state and the copies of that tenant's data.
type View struct {
	State *state.State
	// Now is the cluster time in Unix milliseconds.
	Now int64
	// Tenant selects the windows and the operator-accepted data losses that apply. The empty string
	// selects the default windows, and the losses accepted for all tenants.
	Tenant string
	// Copies returns the copies of a store, or nil if no member has its data.
	Copies func(of ring.Store) []Copy
	// Skip, if not nil, excludes from the check the groups of epochs for which it returns true.
	Skip func(*ring.Span) bool
}

// Reach returns the mapping from write times to the timestamps of the tenant's samples.
func (v View) Reach() ring.Reach { return v.State.ReachOf(v.State.TenantWithData(v.Tenant)) }

// Judge divides the source's slots and time range into parts in which the replicas' state is
// constant, and reports for each whether it can be read completely.
func (v View) Judge(s Source) []Part { return slices.Collect(v.Parts(s)) }

// Parts iterates over the result of Judge, which has thousands of entries after a move.
func (v View) Parts(s Source) iter.Seq[Part] { return v.judge(s, false) }

// Faults is like Judge, but returns only the slots and time ranges that cannot be read completely.
// It is faster than Judge.
func (v View) Faults(s Source) []Part {
	return slices.DeleteFunc(slices.Collect(v.judge(s, true)), func(p Part) bool { return p.Verdict == Complete || v.survivedPowerCuts(p) })
}

// judge implements Judge and Faults. If onlyFaults is set, it skips epochs that have a
// complete read quorum or a complete copy on a target.
func (v View) judge(s Source, onlyFaults bool) iter.Seq[Part] {
	var parts []Part
	switch s.Kind {
	case Epochs:
		return v.judgeEpochs(s, onlyFaults)
	case Recovery:
		parts = v.judgeMembers(s)
	case Unreported:
		parts = v.judgeReports(s)
	case Forgotten, Unrecovered:
		parts = v.split(nil, Part{Source: s, Need: 1}, 0) // the stores are unknown, so use store number 0, which never has a copy
	}
	return slices.Values(parts)
}

func (v View) judgeEpochs(s Source, onlyFaults bool) iter.Seq[Part] {
	whole := func(h ring.Target, p ring.Period) bool {
		return onlyFaults && slices.ContainsFunc(v.Copies(h.Store), func(c Copy) bool {
			gaps, begun := c.Uncopied[h.Revision]
			return !c.Silent && c.Level(p) == Whole && (h.Revision == 0 || begun && lowest(gaps, p) == Whole)
		})
	}
	replica := func(of ring.Store, p ring.Period) bool { return whole(ring.Target{Store: of}, p) }
	return func(yield func(Part) bool) {
		var parts []Part
		for m := range s.Table().Incomplete(s.Period, sinceAny(v.Reach(), v.Now), replica) {
			if (m.Span.Closed != 0 && m.Span.Closed <= s.After) || (v.Skip != nil && v.Skip(m.Span)) {
				continue
			}
			if slices.ContainsFunc(m.Span.Targets, func(t ring.Target) bool { return whole(t, m.Period) }) {
				continue
			}
			parts = v.split(parts[:0], Part{Source: s.Within(m.Period), Span: m.Span, Need: m.Need}, m.Span.Sources()...)
			for _, p := range parts {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// A holder is a store that should have an epoch's samples, as an original replica or by copying,
// together with its copies and its operator-accepted data losses.
type holder struct {
	ring.Target // the store, and the revision at which its copying was assigned (0 for an original replica)
	copies      []Copy
	accepted    []*clusterpb.AcceptedLoss
}

// at returns how complete the store's samples are in a time range. No range of missing
// samples or accepted loss may start or end within that range.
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

// appendHolders appends the stores that should have an epoch's samples, with their copies and accepted
// losses: the given replicas, and the current members' stores that receive the epoch by copying.
func (v View) appendHolders(all []holder, epoch Part, replicas []ring.Store) []holder {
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

// split divides an epoch wherever a range of missing samples or an accepted loss starts
// or ends, and appends the resulting parts. Splitting matters because stores can be missing samples
// at different times and still form a complete quorum at every moment.
func (v View) split(parts []Part, epoch Part, replicas ...ring.Store) []Part {
	var room [ring.MaxReplicas]holder
	holders, begins := v.appendHolders(room[:0], epoch, replicas), []int64{epoch.Period.Begin, epoch.Period.End + 1}
	divide := func(p ring.Period) {
		if common, ok := Intersect(p, epoch.Period); ok {
			begins = append(begins, common.Begin, common.End+1)
		}
	}
	for _, h := range holders {
		for _, c := range h.copies {
			for _, gaps := range [][]Gap{c.Gaps, c.Uncopied[h.Revision]} {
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

// Level returns how complete the copy is at its worst point in a time range.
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

// targetOf returns how complete a target's copy is in a time range. It ignores power
// failures, because a target syncs its data to disk before it saves its watermark.
func targetOf(t ring.Target, c Copy, p ring.Period, waived bool) Replica {
	r := Replica{Store: t.Store}
	if gaps, begun := c.Uncopied[t.Revision]; begun || c.Silent && c.Uncopied == nil { // an unresponsive store that has never reported its progress may have finished copying
		r.Possible = lowest(gaps, p)
	}
	r.Pending = r.Possible == Damaged
	lost := slices.ContainsFunc(c.Gaps, func(g Gap) bool { return g.Level == Damaged && !g.Refetched && g.Touches(p) })
	if !r.Pending && lost {
		r.Possible = Damaged
		if waived {
			r.Possible = Waived
		}
	}
	r.Level = Silent
	if !c.Silent {
		r.Level, r.Nodes = r.Possible, ring.SetOf(t.Store)
	}
	return r
}

// replicaOf returns how complete a replica is, according to its best copy. A copy on an
// unresponsive node ranks above an accepted loss, because even a damaged copy may hold samples that
// exist nowhere else.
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

// verdict decides from the state of the replicas and targets' copies whether a read is
// complete. All reads use this rule. It does not distinguish lost samples from unreachable ones: for
// both it returns Unavailable, never Lost.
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
	case replicas[Silent]+targets[Silent] > 0: // without a read quorum, an unresponsive store may have the only copy of a sample
		return Unavailable
	case replicas[Damaged] > 0 && targets[Waived] == 0: // damaged replicas do not count if a finished target had replaced them and the loss of that copy was accepted
		return Unavailable
	default:
		return Accepted
	}
}

// Holders returns all stores that should have the part's samples: the replicas and the stores that
// receive them by copying. A store may appear as both.
func (p Part) Holders() []Replica {
	all := make([]Replica, 0, ring.MaxReplicas) // a constant capacity can stay on the caller's stack
	return append(append(all, p.Replicas...), p.Targets...)
}

// Stores returns the replicas and targets whose completeness is one of the given levels.
func (p Part) Stores(levels ...Level) (stores []ring.Store) {
	for _, r := range p.Holders() {
		if slices.Contains(levels, r.Level) && !slices.Contains(stores, r.Store) {
			stores = append(stores, r.Store)
		}
	}
	return stores
}
