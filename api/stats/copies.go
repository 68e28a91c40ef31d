package stats

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/fanout"
)

// copyQuery requests the backup copy that a member keeps of another member's recorded statistics.
type copyQuery struct {
	query
	Of string `json:"of"`
}

// holderOffsets determines which members keep backup copies of a member's recorded statistics. It
// returns their positions relative to that member, among n members sorted by name. One of the two
// is usually in another zone, whether or not the names alternate between zones.
func holderOffsets(n int) []int {
	if n < 3 {
		return []int{1}[:max(n-1, 0)]
	}
	return []int{1, max(n/2, 2)}
}

// neighbours returns the members that keep backup copies of the named member's statistics
// (direction 1), or the members whose statistics it backs up (direction -1).
func neighbours(all []string, name string, direction int) (found []string) {
	if at, ok := slices.BinarySearch(all, name); ok {
		for _, offset := range holderOffsets(len(all)) {
			found = append(found, all[(at+len(all)+direction*offset)%len(all)])
		}
	}
	return found
}

// memberNames returns the sorted names of all members, and the names of the live members.
func (h *History) memberNames() (all, live []string) {
	live, silent := h.cfg.Members.Live()
	return slices.Sorted(slices.Values(slices.Concat(live, silent))), live
}

// keepCopies periodically fetches the new statistics of the members that this node backs up, until
// ctx is canceled.
func (h *History) keepCopies(ctx context.Context) {
	const delay = time.Second // gives the other members time to record their newest data point
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(h.untilStep(h.cfg.Now().Add(-delay))):
		}
		all, live := h.memberNames()
		held := neighbours(all, h.cfg.Members.Self(), -1)
		h.mu.Lock()
		maps.DeleteFunc(h.copies, func(name string, _ *ring) bool { return !slices.Contains(held, name) })
		h.mu.Unlock()
		for _, name := range held {
			if slices.Contains(live, name) {
				h.updateCopy(ctx, name)
			}
		}
	}
}

func (h *History) updateCopy(ctx context.Context, name string) {
	h.mu.Lock()
	r := h.copies[name]
	if r == nil {
		r = newRing(h.ring.statistics)
		h.copies[name] = r
	}
	last := r.last
	h.mu.Unlock()
	p, err := h.question.Do(ctx, name, query{After: last, Nodes: true})
	if err != nil {
		return // the next update requests the same data points again
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.End < last || r.extend(p) != nil { // discard the backup copy if the member's clock went backwards or its data is malformed
		r.clear(0)
	}
}

// copyAfter serves this node's backup copy of another member's statistics. The response always
// includes the last data point, so that the member's series count can be carried forward while it
// is down.
func (h *History) copyAfter(_ context.Context, q copyQuery) (Points, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.copies[q.Of]
	if r == nil {
		return Points{}, nil
	}
	return r.after(min(q.After, r.last-1), q.Nodes), nil
}

// askCopies fetches the statistics of unresponsive members from the members that keep backup copies
// of them.
func (h *History) askCopies(ctx context.Context, q query, missing []string) []fanout.Response[Points] {
	all, _ := h.memberNames()
	found := make([]fanout.Response[Points], len(missing))
	var asked sync.WaitGroup
	for i, name := range missing {
		asked.Go(func() {
			for _, holder := range neighbours(all, name, 1) {
				if slices.Contains(missing, holder) {
					continue
				}
				p, err := h.copyQuestion.Do(ctx, holder, copyQuery{q, name})
				if n, _ := p.length(); err == nil && n > 0 {
					p.copied = true
					found[i] = fanout.Response[Points]{Node: name, Body: p}
					return
				}
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(found, func(a fanout.Response[Points]) bool { return a.Node == "" })
}
