package tsdb

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// An Interval of time in Unix milliseconds, both ends included.
type Interval struct {
	Mint int64 `json:"mint"`
	Maxt int64 `json:"maxt"`
	// PowerCut says of a gap that it is the end of a log, which was not on the disk when the
	// machine stopped: every replica may have lost it, and a read that has heard all of them
	// answers with a warning. Leave it out for damaged blocks, a directory that went back in
	// time and all other losses: while too few other replicas are whole, reads are refused.
	PowerCut bool `json:"power_cut,omitempty"`
	// Fetched says of a power cut that this store has fetched what the other replicas had left. No
	// node has more, so that the gap is only something to warn of.
	Fetched bool `json:"fetched,omitempty"`
	// Refetched says that the store has fetched the epochs of which it is a backfill target again since
	// the loss. The gap then concerns only the epochs of which it is a replica.
	Refetched bool `json:"refetched,omitempty"`
	// Noticed is when the store found the latest loss in this gap, in Unix milliseconds. It is higher for
	// each new loss, so that the acceptance of an earlier loss does not cover it. Power cuts have none.
	Noticed int64 `json:"noticed,omitempty"`
}

// sameKind says whether two gaps may be merged.
func (g Interval) sameKind(o Interval) bool {
	return g.PowerCut == o.PowerCut && g.Fetched == o.Fetched && g.Refetched == o.Refetched
}

// part is what a gap has in common with another interval, if anything.
func (g Interval) part(o Interval) (part Interval, ok bool) {
	g.Mint, g.Maxt = max(g.Mint, o.Mint), min(g.Maxt, o.Maxt)
	return g, g.Mint <= g.Maxt
}

// fetched returns the time of a gap as a power cut whose remains were fetched.
func (g Interval) fetched() Interval {
	return Interval{Mint: g.Mint, Maxt: g.Maxt, PowerCut: true, Fetched: true}
}

// maxGaps is how many gaps of each kind a key may have; more are merged.
const maxGaps = 32

// AddGap adds a gap to ascending ones, in which those of one kind are disjoint. If there are
// too many, it merges the nearest: a gap may be reported too wide, never too narrow.
func AddGap(gaps []Interval, gap Interval) []Interval {
	var all, others []Interval
	for _, g := range append(slices.Clone(gaps), gap) {
		if g.sameKind(gap) {
			all = append(all, g)
		} else {
			others = append(others, g)
		}
	}
	merged := append(mergeGaps(all), others...)
	slices.SortFunc(merged, byBegin)
	return merged
}

func byBegin(a, b Interval) int { return cmp.Compare(a.Mint, b.Mint) }

// mergeGaps merges gaps of one kind that overlap or touch, and the nearest if there are too many.
func mergeGaps(all []Interval) []Interval {
	slices.SortFunc(all, byBegin)
	merged := all[:1]
	for _, g := range all[1:] {
		if last := &merged[len(merged)-1]; g.Mint-1 <= last.Maxt {
			last.Maxt, last.Noticed = max(last.Maxt, g.Maxt), max(last.Noticed, g.Noticed)
		} else {
			merged = append(merged, g)
		}
	}
	for len(merged) > maxGaps {
		nearest := 1
		for i := range merged[1:] {
			if merged[i+1].Mint-merged[i].Maxt < merged[nearest].Mint-merged[nearest-1].Maxt {
				nearest = i + 1
			}
		}
		into := &merged[nearest-1]
		into.Maxt, into.Noticed = merged[nearest].Maxt, max(into.Noticed, merged[nearest].Noticed)
		merged = slices.Delete(merged, nearest, nearest+1)
	}
	return merged
}

// SubtractGap removes the time of cut from gaps.
func SubtractGap(gaps []Interval, cut Interval) []Interval {
	var left []Interval
	for _, g := range gaps {
		if g.Maxt < cut.Mint || g.Mint > cut.Maxt {
			left = append(left, g)
			continue
		}
		before, after := g, g
		before.Maxt, after.Mint = cut.Mint-1, cut.Maxt+1
		for _, rest := range []Interval{before, after} {
			if rest.Mint <= rest.Maxt {
				left = append(left, rest)
			}
		}
	}
	return left
}

// Gaps are the times in which this store may lack samples that it has acknowledged.
type Gaps struct {
	cfg   *Config
	state *storeState
}

// Gaps gives access to the gaps of all tenants. Status has those of one.
func (d *DB) Gaps() Gaps { return Gaps{&d.cfg, d.state} }

// All are the gaps of any tenant, equal ones once.
func (g Gaps) All() []Interval { return g.state.allGaps() }

// Of are the gaps of one tenant.
func (g Gaps) Of(k Key) []Interval { return g.state.gapsOf(k) }

// Declare notes a gap of all tenants from a time until now, or until the second time if the clock
// is behind that. It is durable when it returns, and may come before Open.
func (g Gaps) Declare(since, until time.Time) error {
	if err := durable.MakeDir(g.cfg.Dir); err != nil {
		return err
	}
	return g.state.declareGap(allTenants, Interval{Mint: max(since.UnixMilli(), 0), Maxt: max(until.UnixMilli(), g.cfg.Now().UnixMilli())})
}

// Added grows with each new gap. Fill wants to know it from before the samples were fetched.
func (g Gaps) Added() uint64 { return g.state.gapsAdded() }

// ErrGapAdded says that a gap has come since the samples were fetched, which may not have been looked
// for.
var ErrGapAdded = errors.New("the store has lost more samples meanwhile")

// Fill ends all gaps in a time, because its samples were fetched from other replicas. left is what each
// tenant may still lack: a fetched part is on no node, of the others another replica may have more. People
// still see the damaged blocks of that time.
func (g Gaps) Fill(filled Interval, left map[Key][]Interval, added uint64) error {
	return g.state.fillGap(filled, left, added)
}

// MarkRefetched sets Refetched in a gap that All has returned, for all tenants that have it. added is the
// result of Added before the samples were fetched.
func (g Gaps) MarkRefetched(gap Interval, added uint64) error {
	return g.state.markRefetched(gap, added)
}

// unfilled gives what is left of gaps.
func unfilled(gaps []Interval, filled Interval, left []Interval) []Interval {
	out := SubtractGap(gaps, filled)
	for _, g := range gaps {
		for _, l := range left {
			if part, ok := g.part(l); ok {
				if part.Fetched = false; l.Fetched {
					part = part.fetched()
				}
				out = AddGap(out, part)
			}
		}
	}
	return out
}
