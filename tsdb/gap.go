package tsdb

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A Gap is a time range in which a store may be missing samples that it has acknowledged, with the state of its
// repair. The times are inclusive, in Unix milliseconds.
type Gap struct {
	Mint int64 `json:"mint"`
	Maxt int64 `json:"maxt"`
	// PowerCut marks a gap caused by losing the unsynced tail
	// of the WAL in a machine crash. Every replica may have lost the same samples, so a read that
	// reaches all replicas succeeds with a warning. Do not set it for damaged blocks, a rolled-back
	// data directory or any other loss: for such gaps, reads are refused while too few other
	// replicas are complete.
	PowerCut bool `json:"power_cut,omitempty"`
	// Fetched marks a time range that lost samples in a power failure, and for which this store has
	// since fetched all samples that the other replicas still had. No node has more samples, so
	// reads of the range only return a warning.
	Fetched bool `json:"fetched,omitempty"`
	// Refetched is true if, since losing samples in this time range, the store has copied again every epoch
	// that is assigned to it. The loss then no longer affects the epochs being copied, but only the
	// epochs for which the store is itself a replica.
	Refetched bool `json:"refetched,omitempty"`
	// Noticed is when the store last detected a loss of samples in this time range, in Unix
	// milliseconds. It increases with each new loss, so that an operator's acceptance of an earlier
	// loss does not cover a later one. It is zero for power failures.
	Noticed int64 `json:"noticed,omitempty"`
}

// sameKind reports whether two gaps have the same flags and may
// therefore be merged.
func (g Gap) sameKind(o Gap) bool {
	return g.PowerCut == o.PowerCut && g.Fetched == o.Fetched && g.Refetched == o.Refetched
}

// part returns the intersection of g with another interval, keeping the flags of g. It
// returns false if they do not overlap.
func (g Gap) part(o Gap) (part Gap, ok bool) {
	g.Mint, g.Maxt = max(g.Mint, o.Mint), min(g.Maxt, o.Maxt)
	return g, g.Mint <= g.Maxt
}

// fetched returns an interval with the same time range and with PowerCut and Fetched
// set.
func (g Gap) fetched() Gap {
	return Gap{Mint: g.Mint, Maxt: g.Maxt, PowerCut: true, Fetched: true}
}

// maxGaps is the maximum number of gaps with the same flags per
// tenant. Further gaps are merged.
const maxGaps = 32

// AddGap adds a gap to a sorted list in which gaps with the
// same flags are disjoint. If there are too many gaps, it merges the closest pair: a gap may be
// reported too wide, but never too narrow.
func AddGap(gaps []Gap, gap Gap) []Gap {
	var all, others []Gap
	for _, g := range append(slices.Clone(gaps), gap) {
		if g.sameKind(gap) {
			all = append(all, g)
		} else {
			others = append(others, g)
		}
	}
	merged := append(mergeGaps(all), others...)
	slices.SortFunc(merged, byMinTime)
	return merged
}

func byMinTime(a, b Gap) int { return cmp.Compare(a.Mint, b.Mint) }

// mergeGaps merges overlapping and adjacent intervals, which must have the same flags. It then
// merges the closest pairs until at most maxGaps remain.
func mergeGaps(all []Gap) []Gap {
	slices.SortFunc(all, byMinTime)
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

// SubtractGap removes one interval from a list of gaps and
// returns the remaining parts.
func SubtractGap(gaps []Gap, cut Gap) []Gap {
	var left []Gap
	for _, g := range gaps {
		if g.Maxt < cut.Mint || g.Mint > cut.Maxt {
			left = append(left, g)
			continue
		}
		before, after := g, g
		before.Maxt, after.Mint = cut.Mint-1, cut.Maxt+1
		for _, rest := range []Gap{before, after} {
			if rest.Mint <= rest.Maxt {
				left = append(left, rest)
			}
		}
	}
	return left
}

// Gaps manages the time ranges in which this store may be missing samples that it has acknowledged.
type Gaps struct {
	cfg   *Config
	state *storeState
}

// Gaps returns the accessor for all tenants' time ranges with missing samples. Status also reports
// these ranges for a single tenant.
func (d *DB) Gaps() Gaps { return Gaps{&d.cfg, d.state} }

// All returns the time ranges in which any tenant may be missing samples, without duplicates.
func (g Gaps) All() []Gap { return g.state.allGaps() }

// Of returns the time ranges in which one tenant may be missing samples.
func (g Gaps) Of(k Key) []Gap { return g.state.gapsOf(k) }

// Declare records that all tenants may be missing samples from the first given time to the second,
// or to now if that is later. The record is durable when Declare returns. It may be called before
// Open.
func (g Gaps) Declare(since, until time.Time) error {
	if err := durable.MakeDir(g.cfg.Dir); err != nil {
		return err
	}
	return g.state.declareGap(allTenants, Gap{Mint: max(since.UnixMilli(), 0), Maxt: max(until.UnixMilli(), g.cfg.Now().UnixMilli())})
}

// Added returns a counter that increases whenever a time range with missing samples is recorded.
// Read it before fetching samples from other replicas, and pass the value to Fill.
func (g Gaps) Added() uint64 { return g.state.gapsAdded() }

// ErrGapAdded is returned if the store recorded another loss of samples after a repair started, so
// that the repair may not have covered it.
var ErrGapAdded = errors.New("the store lost more samples during the repair")

// Fill clears the gaps within an interval whose samples were
// fetched from other replicas. The map holds the ranges that each tenant may still be missing: if a
// range is marked Fetched, no node has its samples; otherwise another replica may have more. Damaged
// blocks in the interval are still reported to operators. The last argument is the result of Added
// before the samples were fetched.
func (g Gaps) Fill(filled Gap, left map[Key][]Gap, added uint64) error {
	return g.state.fillGap(filled, left, added)
}

// MarkRefetched sets the Refetched flag on a time range returned by All, for every tenant that is
// missing samples in it. The added argument is the result of Added before the samples were fetched.
func (g Gaps) MarkRefetched(gap Gap, added uint64) error {
	return g.state.markRefetched(gap, added)
}

// unfilled returns the time ranges that are still missing samples after a repair: the parts of the
// gaps outside the repaired interval, and the parts that the repair left incomplete.
func unfilled(gaps []Gap, filled Gap, left []Gap) []Gap {
	out := SubtractGap(gaps, filled)
	for _, g := range gaps {
		for _, l := range left {
			if part, ok := g.part(l); ok {
				part.Fetched = false
				if l.Fetched {
					part = part.fetched()
				}
				out = AddGap(out, part)
			}
		}
	}
	return out
}
