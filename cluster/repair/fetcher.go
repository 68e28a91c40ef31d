package repair

import (
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// fetcher compares this store with others and fetches the samples that it lacks. The Healer and the
// Copier each have one, with its own progress.
type fetcher struct {
	cfg      Config
	progress progress
	metrics  *metrics
	// pollAgain schedules another poll on conflicting values. It is nil for copying, which fails instead.
	pollAgain func(tenant string, minutes []int64, written ring.Period)
	// recvTimeout is how long to wait for a member's next stream message. Default
	// defaultRecvTimeout.
	recvTimeout time.Duration
	// checkSpace, if not nil, is called before each block is written.
	checkSpace func() error
}

// self returns the number of this node's store, or 0 if the store is not in the control state.
func (h *fetcher) self(st *state.State) ring.Store {
	return ring.Store(st.StoreByID(h.cfg.Store[:]).GetNumber())
}

// windows groups ascending Unix minutes by the TSDB block time range that they fall into, because a
// block never crosses the boundary of such a range.
func (h *fetcher) windows(minutes []int64) (out [][]int64) {
	width := h.cfg.Window.Milliseconds()
	last := int64(0)
	for _, n := range minutes {
		w := n * time.Minute.Milliseconds() / width
		if len(out) == 0 || w != last {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], n)
		last = w
	}
	return out
}
