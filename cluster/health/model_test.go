package health

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// sample is an acknowledged sample in the model.
type sample struct {
	tenant      string
	ring        uint64
	slot        int
	at, written int64
}

// content holds the data of one simulated store.
type content struct {
	samples map[sample]bool
	gaps    map[string][]coverage.Gap // ranges of write time with missing samples, by tenant
	// assignments holds the progress of each copy assignment, keyed by the revision at which it
	// was assigned to this store.
	assignments map[uint64]*copyProgress
}

// copyProgress is the progress of one copy assignment: its watermark, and each tenant's time ranges
// after the watermark that are still missing.
type copyProgress struct {
	from int64
	gaps map[string][]coverage.Gap
}

// model simulates a cluster with the real control state and stores that are sets of samples. A
// write reaches an arbitrary quorum, and missed writes are not recorded for repair.
type model struct {
	*history
	random *rand.Rand
	disks  map[ring.Store]*content
	down   []string
	acked  []sample
	names  int
	shards bool // whether the tenants change their shards
	log    []string
}

var modelTenants = []string{"a", "b", "c"}

func newModel(t *testing.T, seed uint64) *model {
	rf := []uint32{1, 2, 3, 5}[seed%4]
	m := &model{history: newHistory(t), random: rand.New(rand.NewPCG(seed, 0)), disks: map[ring.Store]*content{}, names: 1, shards: seed/4%2 == 1}
	m.do(initCommand("n1", rf))
	for range max(int(rf), 3) - 1 + m.random.IntN(3) {
		m.addNode()
	}
	m.do(&clusterpb.PutRing{Name: "other", Tenants: []string{"c"}, ReplicationFactor: 2 + m.random.Uint32N(2), Slots: 4})
	m.settle()
	m.now += state.Day
	for _, name := range modelTenants {
		m.do(&clusterpb.PutTenant{Id: name, Spec: m.randomShards()})
	}
	m.log = append(m.log, fmt.Sprintf("seed %d, replication factor %d", seed, rf))
	return m
}

// actions returns the events that a run chooses from. Writes are listed several times to make them
// more frequent.
func (m *model) actions() map[string]func() {
	all := map[string]func(){
		"write": m.write, "write again": m.write, "write once more": m.write,
		"wait":        func() { m.now += m.random.Int64N(12 * hour) },
		"stop":        func() { m.down = append(m.down, m.member().GetName()) },
		"start all":   func() { m.down = nil },
		"join":        func() { m.addNode(); m.settle() },
		"move tenant": m.moveTenant, "remove": m.remove, "lose disk": m.loseDisk,
		"roll back": func() { m.damage(modelTenants...) },
		"damage":    m.damageOneTenant,
		"heal":      func() { m.heal() }, "heal again": func() { m.heal() }, "accept": m.accept,
		"change factor": m.changeFactor, "delete or restore": m.deleteOrRestore,
	}
	if m.shards {
		all["reshard"] = m.reshard
	}
	return all
}

// randomShards returns a tenant's settings, or nil in a run without shards.
func (m *model) randomShards() *clusterpb.TenantSpec {
	if !m.shards {
		return nil
	}
	return &clusterpb.TenantSpec{Shards: &[]int64{state.ShardsAll, 1, 1, 2}[m.random.IntN(4)]}
}

// reshard changes a tenant's shards, and closes its former route.
func (m *model) reshard() {
	if t := m.state.Tenant(modelTenants[m.random.IntN(len(modelTenants))]); t != nil {
		m.do(&clusterpb.PutTenant{Id: t.GetId(), Spec: m.randomShards()})
		m.do(&clusterpb.CloseRoutes{Ring: t.GetRoute().GetRing(), Through: m.rev})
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
	if m.disks[s] == nil {
		m.disks[s] = &content{map[sample]bool{}, map[string][]coverage.Gap{}, map[uint64]*copyProgress{}}
	}
	return m.disks[s]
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
	if m.state.Tenant(tenant) == nil {
		return
	}
	route := m.state.Tenant(tenant).GetRoute()
	r, shards := m.state.RingByID(route.GetRing()), m.state.TableOf(m.state.Tenant(tenant), route).Shards()
	m.now += minute
	s := sample{tenant, r.Spec.GetId(), shards.First + m.random.IntN(shards.Count), m.now - m.random.Int64N(2*hour), m.now}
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

// try applies a change unless the state refuses it.
func (m *model) try(change proto.Message) bool {
	cmd := statetest.Command(proto.CloneOf(change))
	cmd.TimeMs = m.now
	m.state.PlanPlacement(cmd)
	if _, res := m.state.Apply(m.rev+1, cmd); res.Refusal != nil {
		return false
	}
	m.do(change)
	return true
}

// deleteOrRestore deletes tenant a, or restores it if it is deleted. The deletion never becomes
// final.
func (m *model) deleteOrRestore() {
	if !m.try(&clusterpb.UndeleteTenant{Id: "a"}) {
		m.try(&clusterpb.DeleteTenant{Id: "a"})
	}
}

// changeFactor changes the replication factor of the second ring.
func (m *model) changeFactor() {
	if m.try(&clusterpb.PutRing{Name: "other", Tenants: []string{"c"}, ReplicationFactor: 1 + m.random.Uint32N(3), Slots: 4}) {
		m.settle()
	}
}

// remove starts the removal of a node. The heal method completes it later.
func (m *model) remove() {
	if gone := m.member(); m.try(&clusterpb.BeginRemoval{Name: gone.GetName()}) {
		m.settle()
		m.do(&clusterpb.EmptyStore{Store: gone.GetStore()})
	}
}

// loseDisk makes a node rejoin with an empty disk.
func (m *model) loseDisk() {
	old := m.member()
	m.names++
	m.do(nodeToken(fmt.Sprint("again-", m.names), m.now+hour))
	add := joining(old.GetName(), fmt.Sprint("disk ", m.names), true)
	add.TokenId = fmt.Sprint("again-", m.names)
	m.do(add)
	m.do(&clusterpb.ActivateMember{Name: old.GetName()})
	delete(m.disks, state.StoreOf(old.GetStore()))
	m.settle()
}

// damage deletes the given tenants' recently written samples from a running node, and
// records that time range as missing.
func (m *model) damage(tenants ...string) {
	store := state.StoreOf(m.member().GetStore())
	if !m.isUp(store) {
		return
	}
	own, lost := m.own(store), ring.Period{Begin: m.now - m.random.Int64N(20*hour), End: m.now}
	before := slices.DeleteFunc(slices.Clone(m.acked), func(s sample) bool { return !m.exists(s) })
	maps.DeleteFunc(own.samples, func(s sample, _ bool) bool { return slices.Contains(tenants, s.tenant) && s.written >= lost.Begin })
	for _, tenant := range tenants {
		own.gaps[tenant] = append(own.gaps[tenant], coverage.Gap{Period: lost, Noticed: int64(len(m.log))})
	}
	for _, s := range before {
		m.checkDamage(store, s)
	}
}

func (m *model) damageOneTenant() {
	before := m.findingsOf("b")
	m.damage("a")
	m.require(slices.Equal(before, m.findingsOf("b")), "a gap of tenant a changed the findings of b from %v to %v", before, m.findingsOf("b"))
}

func (m *model) accept() { m.do(&clusterpb.AcceptLoss{Losses: m.status().Losses()}) }

func (m *model) answersWith(of ring.Store, s sample) bool { return m.isUp(of) && m.own(of).samples[s] }

// view returns the coverage.View that a query would build from the running nodes' responses.
func (m *model) view(tenant string) coverage.View {
	reach, known := m.state.ReachOf(m.state.TenantWithData(tenant)), map[ring.Store][]coverage.Copy{}
	return coverage.View{State: m.state, Now: m.now, Tenant: tenant, Copies: func(of ring.Store) []coverage.Copy {
		if known[of] != nil || m.state.Holder(of) == nil {
			return known[of]
		}
		if !m.isUp(of) {
			return []coverage.Copy{{Node: of, Silent: true}}
		}
		c := coverage.Copy{Node: of, Uncopied: map[uint64][]coverage.Gap{}}
		for _, g := range m.own(of).gaps[tenant] {
			g.Period = reach(g.Period)
			c.Gaps = append(c.Gaps, g)
		}
		for revision, b := range m.own(of).assignments {
			c.Uncopied[revision] = append(slices.Clone(b.gaps[tenant]), coverage.Gap{Period: ring.Period{Begin: -coverage.FarTime, End: b.from - 1}})
		}
		known[of] = []coverage.Copy{c}
		return known[of]
	}}
}

// healths returns the health report that each simulated member would send in its heartbeat.
func (m *model) healths() []*clusterpb.Health {
	healths := healthsOf(m.state, m.down...)
	report := func(gaps map[string][]coverage.Gap) []*clusterpb.Gap {
		return coverage.Report(m.state, m.now, func(t *clusterpb.Tenant) []coverage.Gap { return gaps[t.GetId()] })
	}
	for _, h := range healths {
		r := h.GetReport()
		own := m.own(state.StoreOf(m.state.Member(r.GetNode()).GetStore()))
		r.ClusterVersionMax, r.Gaps = state.NewestVersion, report(own.gaps)
		for revision, b := range own.assignments {
			w := &clusterpb.Watermark{Revision: revision, Gaps: report(b.gaps)}
			if b.from > -coverage.FarTime {
				w.FromMs = &b.from
			}
			r.Watermarks = append(r.Watermarks, w)
		}
	}
	return healths
}

// status returns the Coverage that the leader would compute from the heartbeats.
func (m *model) status() *Coverage { return CoverageOf(m.state, m.healths(), m.now) }

func (m *model) findingsOf(tenant string) (kinds []FindingKind) {
	for _, f := range m.status().Findings {
		if slices.Contains(f.Tenants, tenant) {
			kinds = append(kinds, f.Kind)
		}
	}
	return kinds
}
