package history

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/members"
)

// copyQuery requests a member's copy of another member's points.
type copyQuery struct {
	query
	Of string `json:"of"`
}

// holderOffsets returns the positions, relative to a member, of the members that hold copies of its
// points, among n members sorted by name. One of the two holders is usually in another zone,
// whether or not the names alternate between zones.
func holderOffsets(n int) []int {
	if n < 3 {
		return []int{1}[:max(n-1, 0)]
	}
	return []int{1, max(n/2, 2)}
}

// neighbours returns the members that hold copies of the named member's points (direction 1), or
// the members whose points it holds (direction -1).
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

// keepCopies fetches the new points of this node's neighbours after each step, until ctx is
// canceled.
func (h *History) keepCopies(ctx context.Context) {
	const delay = time.Second // gives the neighbours time to record the step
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
	p, err := h.question.Ask(ctx, name, query{After: last, Nodes: true})
	if err != nil {
		return // the next step requests these points again
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.End < last || r.extend(p) != nil { // the member's clock went backwards, or its points are malformed
		r.clear(0)
	}
}

// copyAfter handles a copyQuery. The response always includes the last point, which is needed to
// carry the series count forward.
func (h *History) copyAfter(_ context.Context, q copyQuery) (Points, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.copies[q.Of]
	if r == nil {
		return Points{}, nil
	}
	return r.after(min(q.After, r.last-1), q.Nodes), nil
}

// askCopies returns the points of the missing members for which other members have copies.
func (h *History) askCopies(ctx context.Context, q query, missing []string) []members.Answer[Points] {
	all, _ := h.memberNames()
	found := make([]members.Answer[Points], len(missing))
	var asked sync.WaitGroup
	for i, name := range missing {
		asked.Go(func() {
			for _, holder := range neighbours(all, name, 1) {
				if slices.Contains(missing, holder) {
					continue
				}
				p, err := h.copyQuestion.Ask(ctx, holder, copyQuery{q, name})
				if n, _ := p.length(); err == nil && n > 0 {
					p.copied = true
					found[i] = members.Answer[Points]{Node: name, Body: p}
					return
				}
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(found, func(a members.Answer[Points]) bool { return a.Node == "" })
}
