package repair

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// copyGaps are the times of writes whose samples a copy of a store may lack, by tenant.
type copyGaps map[tsdb.Key][]*peerpb.Interval

// answers are the stores that this one was compared with, each with its copies.
type answers map[ring.Store][]copyGaps

// proof says whether enough replicas have answered for the minutes of one window, although others may
// have failed.
type proof func(in diff.Minutes, heard answers, failed bool) bool

var (
	errTooFew = errors.New("too few replicas answered")
	errSilent = errors.New("the others are silent, or lack samples themselves")
)

// enough is the proof for samples that were written in a period and never came here.
func (h *Healer) enough(st *state.State, written ring.Period) proof {
	return func(in diff.Minutes, heard answers, _ bool) bool {
		return h.backed(st, written, heard.whole(withTimes(written, in))) || h.allHeard(st, written, heard)
	}
}

// backed says whether the other replicas that answered have, together, every acknowledged sample
// that never came here: a quorum of the others has it.
func (h *Healer) backed(st *state.State, written ring.Period, whole func(ring.Store) bool) bool {
	return h.eachSpan(st, written, func(_ *state.Ring, s *ring.Span, others []ring.Store) bool {
		return count(others, whole) >= s.Replicas.Len()-s.Quorum
	})
}

// withTimes extends the period of some writes to the minutes of their samples, which may be late or early.
// The gap of a damaged block is the time of its samples.
func withTimes(written ring.Period, in diff.Minutes) ring.Period {
	times := periodOf(in)
	return ring.Period{Begin: min(written.Begin, times.Begin), End: max(written.End, times.End)}
}

// whole says which stores have answered that have all that there is of what was written in a period.
func (a answers) whole(written ring.Period) func(ring.Store) bool {
	lacks := func(g *peerpb.Interval) bool {
		return g != notCompared && !g.GetFetched() && coverage.GapOf(g, withClockSlack).Touches(written)
	}
	return func(s ring.Store) bool {
		return slices.ContainsFunc(a[s], func(c copyGaps) bool {
			for _, gaps := range c {
				if slices.ContainsFunc(gaps, lacks) {
					return false
				}
			}
			return true
		})
	}
}

func count(stores []ring.Store, f func(ring.Store) bool) (n int) {
	for _, s := range stores {
		if f(s) {
			n++
		}
	}
	return n
}

// allHeard says whether every other holder has answered that is still a member, or whose blocks a
// member keeps: there is nothing more to fetch.
func (h *Healer) allHeard(st *state.State, written ring.Period, heard answers) bool {
	return h.eachSpan(st, written, func(_ *state.Ring, s *ring.Span, _ []ring.Store) bool {
		return !slices.ContainsFunc(s.Holders(), func(o ring.Store) bool {
			_, ok := heard[o]
			return !ok && o != h.self(st) && !st.Lost(o) && (st.Holder(o) != nil || len(st.Store(o).GetCustodians()) > 0)
		})
	})
}

// eachSpan says whether f holds for all slots that this store had in a period. f gets their other
// replicas.
func (h *Healer) eachSpan(st *state.State, written ring.Period, f func(of *state.Ring, s *ring.Span, others []ring.Store) bool) bool {
	self := h.self(st)
	for _, r := range st.AllRings() {
		for s := range r.Table.Spans() {
			if s.Written.Touches(written) && s.Replicas.Has(self) && !f(r, s, s.Replicas.Without(self).Append(nil)) {
				return false
			}
		}
	}
	return true
}

// clockSlack is how much the clocks of two nodes may differ, and how long a write may take.
const clockSlack = 2 * time.Minute

func withClockSlack(p ring.Period) ring.Period { return p.Widen(clockSlack.Milliseconds()) }

func minuteText(n int64) string { return time.Unix(n*60, 0).UTC().Format("2006-01-02 15:04") }

// peer is another member with its store, or with one that it keeps for a departed node.
type peer struct {
	node  string
	store ring.Store
	kept  bool
}

// peers are the other members that were heard lately.
func (h *Healer) peers(st *state.State) (out []peer) {
	for _, m := range h.cfg.Health() {
		node := m.GetReport().GetNode()
		if node == h.cfg.Node || !health.HeardWithin(m, health.ContactTimeout(m)) {
			continue
		}
		member := st.Member(node)
		id := m.GetReport().GetStoreId() // a new disk is not the replica that the state knows
		if member.GetStore() != 0 && (len(id) == 0 || string(id) == string(st.Store(ring.Store(member.GetStore())).GetId())) {
			out = append(out, peer{node: node, store: ring.Store(member.GetStore())})
		}
	}
	slices.SortFunc(out, func(a, b peer) int { return strings.Compare(a.node, b.node) })
	return out
}

// keptStores are the stores of departed nodes that the members keep which were heard lately, and this
// node itself.
func (h *Healer) keptStores(st *state.State) (out []peer) {
	peers := append(h.peers(st), peer{node: h.cfg.Node})
	for _, m := range h.cfg.Health() {
		i := slices.IndexFunc(peers, func(p peer) bool { return p.node == m.GetReport().GetNode() })
		for _, k := range m.GetReport().GetKeptStores() {
			if n := ring.Store(k.GetStore()); i >= 0 && n != h.self(st) {
				out = append(out, peer{peers[i].node, n, true})
			}
		}
	}
	return out
}
