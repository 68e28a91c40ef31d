package history

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/members"
)

// copyQuery asks a member for its copy of another member's points.
type copyQuery struct {
	query
	Of string `json:"of"`
}

// holderOffsets returns how far the holders of a member's copies are from it, among n members in the
// order of their names. One of the two is usually in another zone, whether names alternate between
// zones or not.
func holderOffsets(n int) []int {
	if n < 3 {
		return []int{1}[:max(n-1, 0)]
	}
	return []int{1, max(n/2, 2)}
}

// neighbours returns the members that hold copies of a member's points (direction 1), or whose points
// it holds (-1).
func neighbours(all []string, name string, direction int) (found []string) {
	if at, ok := slices.BinarySearch(all, name); ok {
		for _, offset := range holderOffsets(len(all)) {
			found = append(found, all[(at+len(all)+direction*offset)%len(all)])
		}
	}
	return found
}

// memberNames returns all members in the order of their names, and the live ones.
func (h *History) memberNames() (all, live []string) {
	live, silent := h.cfg.Members.Live()
	return slices.Sorted(slices.Values(slices.Concat(live, silent))), live
}

// keepCopies fetches the new points of this node's neighbours after each step, until ctx ends.
func (h *History) keepCopies(ctx context.Context) {
	const delay = time.Second // the neighbours have noted the step by then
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
		r = newRing(h.ring.figures)
		h.copies[name] = r
	}
	last := r.last
	h.mu.Unlock()
	p, err := h.question.Ask(ctx, name, query{After: last, Nodes: true})
	if err != nil {
		return // the next step asks for these points, too
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.End < last || r.extend(p) != nil { // the member's clock went back
		r.clear(0)
	}
}

// copyAfter answers a copyQuery. The answer has the last point in any case, for the number of series.
func (h *History) copyAfter(_ context.Context, q copyQuery) (Points, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.copies[q.Of]
	if r == nil {
		return Points{}, nil
	}
	return r.after(min(q.After, r.last-1), q.Nodes), nil
}

// askCopies returns the points of missing members, as far as other members have copies.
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
