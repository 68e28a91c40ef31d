package importer

import (
	"fmt"
	"math"

	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// Times returns the inclusive time range that Send imports. It is reversed if no time remains.
func (b ImportBlock) Times() tombstones.Interval {
	if b.limited != nil {
		return *b.limited
	}
	return tombstones.Interval{Mint: b.MinTime, Maxt: b.MaxTime - 1}
}

// Limit restricts the import to an inclusive time range. A block that this cuts gets another key, so that the rest can
// be imported later. Limit reports whether it has cut the block.
func (b *ImportBlock) Limit(mint, maxt int64) bool {
	all := b.Times()
	kept := tombstones.Interval{Mint: max(all.Mint, mint), Maxt: min(all.Maxt, maxt)}
	if kept != all {
		b.limited = &kept
		b.rangeKey = fmt.Sprintf(" from %d to %d", kept.Mint, kept.Maxt)
	}
	return kept != all
}

// OmittedTimes returns the times outside of the limits.
func (b ImportBlock) OmittedTimes() tombstones.Intervals {
	if b.limited == nil {
		return nil
	}
	return tombstones.Intervals{{Mint: math.MinInt64, Maxt: b.limited.Mint - 1}, {Mint: b.limited.Maxt + 1, Maxt: math.MaxInt64}}
}
