package ship

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// After a loss, only the affected windows of a long block are uploaded again. Replicas that have merged their blocks
// differently then build the same window with all votes, and the audit can compare the upload with the lost block.

// Part is a time range [MinTime, MaxTime) of a local block, in Unix milliseconds.
type Part struct {
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
}

func (w Window) contains(p Part) bool { return w.MinTime <= p.MinTime && p.MaxTime <= w.MaxTime }

func (e Entry) isPartlyLost() bool { return e.Lost && e.LostPart != Part{} }

// waitingPart returns the part of a waiting block that must be uploaded.
func (e Entry) waitingPart(b blockdir.Block) Part {
	if e.isPartlyLost() {
		return e.LostPart
	}
	return Part{b.MinTime, b.MaxTime}
}

// lostPart returns the new Entry.LostPart of a block in whose time the catalogue has a loss.
func (s *Shipper) lostPart(c *catalogue.Catalogue, src Source, b blockdir.Block, e Entry) Part {
	if !e.isPartlyLost() && s.cfg.windowStart(b.MinTime) == s.cfg.windowStart(b.MaxTime-1) {
		return Part{}
	}
	part := Part{math.MaxInt64, math.MinInt64}
	if e.isPartlyLost() {
		part = e.LostPart
	}
	for _, l := range c.LossesOf(src.Tenant) {
		if isLossOf(&l, src, b) {
			part.MinTime = min(part.MinTime, max(l.MinTime, b.MinTime))
			part.MaxTime = max(part.MaxTime, min(l.MaxTime, b.MaxTime))
		}
	}
	return part
}

// narrowToLosses reduces the time ranges of waiting blocks to their waiting parts, and sorts the blocks again.
func (s *Shipper) narrowToLosses(src Source, blocks []blockdir.Block) {
	for i, b := range blocks {
		e, _ := s.cfg.Ledger.entry(src.Tenant, src.Incarnation, b.ULID)
		part := e.waitingPart(b)
		blocks[i].MinTime = part.MinTime
		blocks[i].MaxTime = part.MaxTime
	}
	slices.SortStableFunc(blocks, func(a, b blockdir.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
}

// omittedTimes returns merge.Options.Deleted for a build. If a loss makes a longer block count as waiting, its samples
// outside the window are omitted, because the inputs lack the votes and rulings for them.
func (j job) omittedTimes(inputs []input) func(labels.Labels) tombstones.Intervals {
	if !slices.ContainsFunc(inputs, func(in input) bool { return in.Longer && !in.Shipped }) {
		return j.filter.times
	}
	outside := tombstones.Intervals{{Mint: math.MinInt64, Maxt: j.MinTime - 1}, {Mint: j.MaxTime, Maxt: math.MaxInt64}}
	return blockCopy{filter: j.filter, omitted: outside}.removed
}
