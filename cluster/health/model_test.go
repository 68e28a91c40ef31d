package health

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// sample is an acknowledged sample of the model.
type sample struct {
	tenant      string
	ring        uint64
	slot        int
	at, written int64
}

// content is what a node has of one store.
type content struct {
	samples map[sample]bool
	gaps    map[string][]coverage.WriteGap // by tenant
}

func newContent() *content {
	return &content{map[sample]bool{}, map[string][]coverage.WriteGap{}}
}

// place is a store, and the store of the node that has a copy of it.
type place struct{ of, node ring.Store }

// model is a cluster with the real control state, whose stores are sets of samples. Writes reach
// any quorum, and no note of a missed write survives.
type model struct {
	*history
	random *rand.Rand
	disks  map[place]*content
	down   []string
	acked  []sample
	names  int
	log    []string
}

var modelTenants = []string{"a", "b", "c"}

func newModel(t *testing.T, seed uint64) *model {
	rf := []uint32{1, 2, 3, 5}[seed%4]
	m := &model{history: newHistory(t), random: rand.New(rand.NewPCG(seed, 0)), disks: map[place]*content{}, names: 1}
	m.do(initCommand("n1", rf))
	m.do(&clusterpb.RaiseVersion{Version: state.NewestVersion})
	for range max(int(rf), 3) - 1 + m.random.IntN(3) {
		m.addNode()
	}
	m.do(&clusterpb.PutRing{Name: "other", Tenants: []string{"c"}, ReplicationFactor: 2 + m.random.Uint32N(2), Slots: 4})
	m.settle()
	m.now += state.Day
	for _, name := range modelTenants {
		m.do(&clusterpb.PutTenant{Id: name})
	}
	m.log = append(m.log, fmt.Sprintf("seed %d, replication factor %d", seed, rf))
	return m
}

// actions are the events of a run. Writes are frequent.
func (m *model) actions() map[string]func() {
	return map[string]func(){
		"write": m.write, "write again": m.write, "write once more": m.write,
		"wait":        func() { m.now += m.random.Int64N(12 * hour) },
		"stop":        func() { m.down = append(m.down, m.member().GetName()) },
		"start all":   func() { m.down = nil },
		"join":        func() { m.addNode(); m.settle() },
		"move tenant": m.moveTenant, "remove": m.remove, "lose disk": m.loseDisk,
		"roll back": func() { m.damage(modelTenants...) },
		"damage":    m.damageOneTenant,
		"heal":      func() { m.heal() }, "accept": m.accept,
	}
}

func (m *model) member() *clusterpb.Member {
	return m.state.Members()[m.random.IntN(len(m.state.Members()))]
}

func (m *model) isUp(node ring.Store) bool {
	holder := m.state.Holder(node)
	return holder != nil && !slices.Contains(m.down, holder.GetName())
}

func (m *model) own(s ring.Store) *content {
	if m.disks[place{s, s}] == nil {
		m.disks[place{s, s}] = newContent()
	}
	return m.disks[place{s, s}]
}

func (m *model) addNode() {
	if len(m.state.Members()) < 7 {
		m.names++
		m.join(fmt.Sprintf("n%d", m.names))
	}
}

func (m *model) settle() {
	for _, r := range m.state.Rings() {
		m.spread(r.Spec.GetName())
	}
}

func (m *model) write() {
	tenant := modelTenants[m.random.IntN(len(modelTenants))]
	r := m.state.RingByID(m.state.Tenant(tenant).GetRoute().GetRing())
	m.now += minute
	s := sample{tenant, r.Spec.GetId(), m.random.IntN(r.Table.Slots()), m.now - m.random.Int64N(2*hour), m.now}
	slot := r.Table.At(s.slot)
	up := slices.DeleteFunc(slot.Replicas.Append(nil), func(s ring.Store) bool { return !m.isUp(s) })
	if len(up) < slot.Quorum {
		return
	}
	m.random.Shuffle(len(up), func(i, j int) { up[i], up[j] = up[j], up[i] })
	for _, store := range up[:slot.Quorum] {
		m.own(store).samples[s] = true
	}
	m.acked = append(m.acked, s)
}

func (m *model) moveTenant() {
	to := "other"
	if m.state.Tenant("b").GetRoute().GetRing() == m.state.Ring(to).Spec.GetId() {
		to = state.DefaultRing
	}
	m.do(&clusterpb.MoveTenant{Tenant: "b", Ring: to})
}

// remove removes a node in good order. Another node becomes the custodian of all that it had.
func (m *model) remove() {
	gone, heir := m.member(), m.member()
	if len(m.down) > 0 || gone == heir || len(m.state.Members()) <= max(m.state.Ring(state.DefaultRing).RF(), 3) {
		return
	}
	from, to := state.StoreOf(gone.GetStore()), state.StoreOf(heir.GetStore())
	m.do(&clusterpb.BeginRemoval{Name: gone.GetName()})
	m.settle()
	m.own(from)
	for _, st := range append(m.state.StoresKeptBy(from), m.state.Store(from)) {
		of := state.StoreOf(st.GetNumber())
		m.do(&clusterpb.SetCustodians{Store: st.GetNumber(), Were: st.GetCustodians(), Custodians: []uint32{uint32(to)}})
		m.disks[place{of, to}] = m.disks[place{of, from}]
	}
	m.do(&clusterpb.EmptyStore{Store: uint32(from)})
	m.do(&clusterpb.RemoveMember{Name: gone.GetName()})
	m.wipe(from)
}

func (m *model) wipe(node ring.Store) {
	maps.DeleteFunc(m.disks, func(p place, _ *content) bool { return p.node == node })
}

// loseDisk lets a node join again with an empty disk.
func (m *model) loseDisk() {
	old := m.member()
	m.names++
	m.do(nodeToken(fmt.Sprint("again-", m.names), m.now+hour))
	add := joining(old.GetName(), fmt.Sprint("disk ", m.names), true)
	add.TokenId = fmt.Sprint("again-", m.names)
	m.do(add)
	m.do(&clusterpb.ActivateMember{Name: old.GetName()})
	m.wipe(state.StoreOf(old.GetStore()))
	m.settle()
}

// damage removes what was written to a running node for some tenants in a period, and declares the gap.
func (m *model) damage(tenants ...string) {
	store := state.StoreOf(m.member().GetStore())
	if !m.isUp(store) {
		return
	}
	own, lost := m.own(store), ring.Period{Begin: m.now - m.random.Int64N(20*hour), End: m.now}
	maps.DeleteFunc(own.samples, func(s sample, _ bool) bool { return slices.Contains(tenants, s.tenant) && s.written >= lost.Begin })
	for _, tenant := range tenants {
		own.gaps[tenant] = append(own.gaps[tenant], coverage.WriteGap{Written: lost})
	}
}

func (m *model) damageOneTenant() {
	before := m.findingsOf("b")
	m.damage("a")
	m.require(slices.Equal(before, m.findingsOf("b")), "a gap of tenant a changed the findings of b from %v to %v", before, m.findingsOf("b"))
}

// heal gives lost stores a custodian, and ends each gap for which a read quorum answers.
func (m *model) heal() (progress bool) {
	for _, st := range m.state.Stores() {
		if node := state.StoreOf(m.member().GetStore()); st.GetLost() != 0 && len(st.GetCustodians()) == 0 && len(m.down) == 0 {
			m.do(&clusterpb.SetCustodians{Store: st.GetNumber(), Custodians: []uint32{uint32(node)}})
			empty := newContent()
			for _, tenant := range modelTenants {
				for at := testTime; at <= m.now; at += 12 * hour { // a rebuild proves each window on its own
					empty.gaps[tenant] = append(empty.gaps[tenant], coverage.WriteGap{Written: ring.Period{Begin: at, End: min(at+12*hour-1, m.now)}})
				}
			}
			m.disks[place{state.StoreOf(st.GetNumber()), node}], progress = empty, true
		}
	}
	for _, st := range m.state.Stores() {
		of := state.StoreOf(st.GetNumber())
		for _, node := range m.nodesOf(of) {
			if !m.isUp(node) || node != of && st.GetLost() == 0 {
				continue
			}
			c := m.disks[place{of, node}]
			for _, tenant := range modelTenants {
				before := len(c.gaps[tenant])
				c.gaps[tenant] = slices.DeleteFunc(slices.Clone(c.gaps[tenant]), func(g coverage.WriteGap) bool { return m.fetch(c, of, tenant, g) })
				progress = progress || len(c.gaps[tenant]) < before
			}
		}
	}
	return progress
}

// fetch copies the samples of a gap from the other replicas, and says whether a read quorum answered.
func (m *model) fetch(into *content, of ring.Store, tenant string, g coverage.WriteGap) (proven bool) {
	proven = true
	for _, source := range coverage.Sources(m.state, m.state.Tenant(tenant), m.state.Reach()(g.Written), m.now) {
		for _, p := range m.view(tenant).Judge(source) {
			if !slices.ContainsFunc(p.Replicas, func(r coverage.Replica) bool { return r.Store == of }) {
				continue
			}
			proven = proven && p.Verdict == coverage.Complete
			for _, s := range m.acked {
				if s.tenant == tenant && s.ring == p.RingID() && slices.Contains(p.Slots, s.slot) &&
					slices.ContainsFunc(p.Replicas, func(r coverage.Replica) bool { return m.answersWith(r.Store, s) }) {
					into.samples[s] = true
				}
			}
		}
	}
	return proven
}

func (m *model) accept() { m.do(&clusterpb.AcceptLoss{Losses: m.status().Losses()}) }

// nodesOf returns the nodes that have a copy of a store.
func (m *model) nodesOf(of ring.Store) (nodes []ring.Store) {
	if m.state.Holder(of) != nil {
		m.own(of)
		nodes = append(nodes, of)
	}
	for _, c := range m.state.Store(of).GetCustodians() {
		nodes = append(nodes, state.StoreOf(c))
	}
	return nodes
}

func (m *model) answersWith(of ring.Store, s sample) bool {
	return slices.ContainsFunc(m.nodesOf(of), func(node ring.Store) bool { return m.isUp(node) && m.disks[place{of, node}].samples[s] })
}

// view is what a query learns from the answers of the running nodes.
func (m *model) view(tenant string) coverage.View {
	reach := m.state.Reach()
	return coverage.View{State: m.state, Now: m.now, Tenant: tenant, Copies: func(of ring.Store) (copies []coverage.Copy) {
		for _, node := range m.nodesOf(of) {
			c := coverage.Copy{Node: node, Silent: !m.isUp(node)}
			for _, g := range m.disks[place{of, node}].gaps[tenant] {
				if !c.Silent {
					c.Gaps = append(c.Gaps, coverage.Gap{Period: reach(g.Written)})
				}
			}
			copies = append(copies, c)
		}
		return copies
	}}
}

// status is what the leader learns from the heartbeats.
func (m *model) status() *Coverage {
	healths := healthsOf(m.state, m.down...)
	for _, h := range healths {
		r := h.GetReport()
		node := state.StoreOf(m.state.Member(r.GetNode()).GetStore())
		gaps := func(c *content) []*clusterpb.Gap {
			return coverage.Report(m.state, m.now, func(t *clusterpb.Tenant) []coverage.WriteGap { return c.gaps[t.GetId()] })
		}
		r.ClusterVersionMax, r.Gaps = state.NewestVersion, gaps(m.own(node))
		for _, st := range m.state.StoresKeptBy(node) {
			of := state.StoreOf(st.GetNumber())
			since, _ := m.state.Custody(of, node)
			r.KeptStores = append(r.KeptStores, &clusterpb.KeptStore{Store: uint32(of), Custody: since, ReportsGaps: true, Gaps: gaps(m.disks[place{of, node}])})
		}
	}
	return CoverageOf(m.state, healths, m.now)
}

func (m *model) findingsOf(tenant string) (kinds []FindingKind) {
	for _, f := range m.status().Findings {
		if slices.Contains(f.Tenants, tenant) {
			kinds = append(kinds, f.Kind)
		}
	}
	return kinds
}
