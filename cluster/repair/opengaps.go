package repair

import (
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// openGaps caches the result of Healer.Gaps, which is expensive after a power failure, when every
// tenant may have lost samples.
type openGaps struct {
	mu         sync.Mutex
	storeGaps  []tsdb.Gap // the store's lost time ranges from which the cached list was computed
	list       []*clusterpb.Gap
	validUntil time.Time
}

// Gaps returns the ranges of write times for which this node's store may be missing samples, by
// ring and tenant. It omits ranges whose samples have expired or are lost on every node.
func (h *Healer) Gaps() []*clusterpb.Gap {
	h.gaps.mu.Lock()
	defer h.gaps.mu.Unlock()
	now, all := time.Now(), h.cfg.Data.Gaps().All()
	switch {
	case len(all) == 0:
		h.gaps.list = nil
	case !now.Before(h.gaps.validUntil) || !slices.Equal(all, h.gaps.storeGaps):
		h.gaps.list = gapsByRing(h.cfg.State(), h.cfg.Data.Gaps(), h.cfg.EarliestTime())
		h.gaps.validUntil = now.Add(h.cfg.Every)
	}
	h.gaps.storeGaps = all
	return h.gaps.list
}

func gapsByRing(st *state.State, gaps tsdb.Gaps, now time.Time) []*clusterpb.Gap {
	return decommission.ReportGaps(st, now, gaps.Of)
}
