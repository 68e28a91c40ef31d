package coverage

import (
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// CopyOf describes a node's copy of a store, based on its response to a read of one tenant. The
// node argument is the number of the responding node's own store.
func CopyOf(node ring.Store, a *peerpb.StoreAnswer, reach ring.Reach) Copy {
	c := Copy{Node: node, Silent: !a.GetReplayed()}
	for _, g := range a.GetGaps() {
		c.Gaps = append(c.Gaps, GapOf(g, reach))
	}
	if len(a.GetWatermarks()) > 0 {
		c.Uncopied = make(map[uint64][]Gap, len(a.GetWatermarks()))
	}
	for _, w := range a.GetWatermarks() {
		var gaps []Gap
		for _, g := range w.GetGaps() {
			gaps = append(gaps, GapOf(g, ring.FixedReach(0)))
		}
		c.Uncopied[w.GetRevision()] = gaps
	}
	return c
}

// GapOf converts a time range that a read response reports as incomplete to a Gap that covers all
// timestamps the missing samples may have.
func GapOf(g *peerpb.Interval, reach ring.Reach) Gap {
	gap := Gap{Period: reach(PeriodOf(g.GetMinTime(), g.GetMaxTime())), Refetched: g.GetRefetched(), Noticed: g.GetNoticedMs()}
	gap.WrittenFrom = g.GetMinTime()
	switch {
	case g.GetFetched():
		gap.Level = Fetched
	case g.GetPowerCut():
		gap.Level = Cut
	case g.GetSalvaged():
		gap.Level = Salvaged
	}
	return gap
}
