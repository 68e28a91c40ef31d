package repair

import (
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/custody"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// openGaps caches what Gaps has found: after a power cut each tenant has a gap.
type openGaps struct {
	mu    sync.Mutex
	of    []tsdb.Interval // the gaps of the store at that time
	list  []*clusterpb.Gap
	until time.Time
}

// Gaps are the times of writes whose samples this node's store may lack, by ring and tenant. It leaves out
// expired gaps, and gaps whose samples no node has.
func (h *Healer) Gaps() []*clusterpb.Gap {
	h.gaps.mu.Lock()
	defer h.gaps.mu.Unlock()
	now, all := time.Now(), h.cfg.Data.Gaps().All()
	switch {
	case len(all) == 0:
		h.gaps.list = nil
	case !now.Before(h.gaps.until) || !slices.Equal(all, h.gaps.of):
		h.gaps.list = gapsByRing(h.cfg.State(), h.cfg.Data.Gaps(), h.cfg.EarliestTime())
		h.gaps.until = now.Add(h.cfg.Every)
	}
	h.gaps.of = all
	return h.gaps.list
}

func gapsByRing(st *state.State, gaps tsdb.Gaps, now time.Time) []*clusterpb.Gap {
	return custody.ReportGaps(st, now, gaps.Of)
}
