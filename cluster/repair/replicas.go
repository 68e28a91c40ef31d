package repair

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// copyGaps holds, by tenant, the ranges of write times for which one copy of a store may be missing
// samples.
type copyGaps map[tsdb.Key][]*peerpb.Interval

// comparedStores maps each store that was compared with the local store to the time ranges in which
// each of its copies may have lost samples.
type comparedStores map[ring.Store][]copyGaps

// proof is a function that reports whether enough replicas responded to be sure that this store now
// has all samples of the given minutes, even if other replicas failed.
type proof func(in diff.Minutes, heard comparedStores, failed bool) bool

var (
	errTooFewReplicas    = errors.New("too few replicas responded")
	errNoCompleteReplica = errors.New("the other replicas are unreachable or are also missing samples")
)

// missedProof returns a function that reports whether enough replicas were compared to recover all
// samples that were written in the given period and never reached this store.
func (h *Healer) missedProof(st *state.State, written ring.Period) proof {
	return func(in diff.Minutes, compared comparedStores, _ bool) bool {
		view, self, times := compared.view(st), h.self(st), withSampleTimes(written, in)
		return h.everySpan(st, written, func(s *ring.Span) bool { return view.CaughtUp(s, self, times) })
	}
}

// withSampleTimes extends a period of write times to include the minutes of the samples, which may
// be older or newer. This matters because the loss of a damaged block is recorded by sample
// timestamp, not by write time.
func withSampleTimes(written ring.Period, in diff.Minutes) ring.Period {
	times := periodOf(in)
	return ring.Period{Begin: min(written.Begin, times.Begin), End: max(written.End, times.End)}
}

// view returns the compared copies, each with the gaps of all its tenants as write times.
func (a comparedStores) view(st *state.State) coverage.View {
	known := map[ring.Store][]coverage.Copy{}
	for s, copies := range a {
		for _, c := range copies {
			distinct := map[coverage.Gap]bool{}
			for _, gaps := range c {
				for _, g := range gaps {
					if g != notCompared {
						distinct[coverage.GapOf(g, withClockSlack)] = true
					}
				}
			}
			known[s] = append(known[s], coverage.Copy{Node: s, Gaps: slices.Collect(maps.Keys(distinct))})
		}
	}
	return coverage.View{State: st, Copies: func(s ring.Store) []coverage.Copy { return known[s] }}
}

// everySpan reports whether f returns true for every span (slots that share an epoch) in which this
// store was a replica during the period.
func (h *fetcher) everySpan(st *state.State, written ring.Period, f func(*ring.Span) bool) bool {
	self := h.self(st)
	for _, r := range st.AllRings() {
		for s := range r.Table.Spans() {
			if s.Written.Touches(written) && s.Replicas.Has(self) && !f(s) {
				return false
			}
		}
	}
	return true
}

// clockSlack is the allowance for clock skew between two nodes and for the duration of a write.
const clockSlack = 2 * time.Minute

func withClockSlack(p ring.Period) ring.Period { return p.Widen(clockSlack.Milliseconds()) }

func minuteText(n int64) string { return time.Unix(n*60, 0).UTC().Format("2006-01-02 15:04") }

// peer identifies a member and either its own store or a departed node's store that it keeps.
type peer struct {
	node  string
	store ring.Store
	kept  bool
}

// peers returns the live peers, except those on which a request would time out.
func (h *fetcher) peers(st *state.State) []peer {
	healths := h.cfg.Health()
	blocked := fanout.Blocked(healths, h.cfg.Node)
	return slices.DeleteFunc(h.livePeers(st, healths), func(p peer) bool { return blocked[p.node] != nil })
}

// livePeers returns the other members that were in contact recently, sorted by name.
func (h *fetcher) livePeers(st *state.State, healths []*clusterpb.Health) (out []peer) {
	for _, m := range healths {
		node := m.GetReport().GetNode()
		if node == h.cfg.Node || !health.HeardWithin(m, health.ContactTimeout(m)) {
			continue
		}
		member := st.Member(node)
		id := m.GetReport().GetStoreId() // a replaced disk has a different store ID, and is not the replica in the control state
		if member.GetStore() != 0 && (len(id) == 0 || string(id) == string(st.Store(ring.Store(member.GetStore())).GetId())) {
			out = append(out, peer{node: node, store: ring.Store(member.GetStore())})
		}
	}
	slices.SortFunc(out, func(a, b peer) int { return strings.Compare(a.node, b.node) })
	return out
}

// keptStores returns the stores of departed nodes that are kept by this node or by members that
// were in contact recently. It includes blocked members, because copiesOf would otherwise conclude that they have no copy.
func (h *fetcher) keptStores(st *state.State) (out []peer) {
	healths := h.cfg.Health()
	peers := append(h.livePeers(st, healths), peer{node: h.cfg.Node})
	for _, m := range healths {
		i := slices.IndexFunc(peers, func(p peer) bool { return p.node == m.GetReport().GetNode() })
		for _, k := range m.GetReport().GetKeptStores() {
			if n := ring.Store(k.GetStore()); i >= 0 && n != h.self(st) {
				out = append(out, peer{peers[i].node, n, true})
			}
		}
	}
	return out
}
