package health

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestRandomHistoriesKeepThePromises runs random event sequences at replication factors 1, 2, 3 and
// 5, and checks query results and the cluster status after each event.
func TestRandomHistoriesKeepThePromises(t *testing.T) {
	testkit.Long(t)
	runs := testkit.Cases(40, 60)
	if n, err := strconv.Atoi(os.Getenv("MUSTER_SEQUENCES")); err == nil {
		runs = n
	}
	seen := map[FindingKind]bool{}
	first, _ := strconv.Atoi(os.Getenv("MUSTER_FIRST_SEQUENCE"))
	for seed := first; seed < first+runs; seed++ {
		m := newModel(t, uint64(seed))
		actions := m.actions()
		names := slices.Sorted(maps.Keys(actions))
		for range 30 {
			name := names[m.random.IntN(len(names))]
			m.log = append(m.log, name)
			actions[name]()
			status := m.status()
			m.checkAnswers(status)
			m.checkTolerance(status)
			for _, f := range status.Findings {
				seen[f.Kind] = true
			}
		}
		m.checkEnd()
	}
	require.Len(t, seen, int(Lost)+1, "some kinds of findings never occurred")
}

func (m *model) require(ok bool, format string, args ...any) {
	if !ok {
		m.t.Helper()
		m.t.Fatalf("%s\nafter: %s", fmt.Sprintf(format, args...), strings.Join(m.log, "; "))
	}
}

// query returns the worst completeness result that a query for a tenant's samples in a
// time range would get.
func (m *model) query(tenant string, p ring.Period) (worst coverage.Verdict) {
	for _, source := range coverage.Sources(m.state, m.state.TenantWithData(tenant), p, m.now) {
		for _, part := range m.view(tenant).Faults(source) {
			worst = max(worst, part.Verdict)
		}
	}
	return worst
}

// isAnswered reports whether a query at a sample's timestamp returns the sample.
func (m *model) isAnswered(s sample) bool {
	for of := range coverage.Stores(m.state, m.state.TenantWithData(s.tenant), ring.Period{Begin: s.at, End: s.at}) {
		if m.answersWith(of, s) {
			return true
		}
	}
	return false
}

// exists reports whether a query would return a sample if all members were up.
func (m *model) exists(s sample) bool {
	down := m.down
	defer func() { m.down = down }()
	m.down = nil
	return m.isAnswered(s)
}

func names(status *Coverage, tenant string, p ring.Period, kinds ...FindingKind) bool {
	return slices.ContainsFunc(status.Of(kinds...), func(f *Finding) bool { return slices.Contains(f.Tenants, tenant) && f.Period.Touches(p) })
}

// checkAnswers asserts that complete query results contain every sample, and that the status
// reports every query that fails with 503 and every lost sample.
func (m *model) checkAnswers(status *Coverage) {
	for _, s := range m.acked {
		if m.isAnswered(s) {
			continue
		}
		at := ring.Period{Begin: s.at, End: s.at}
		verdict := m.query(s.tenant, at)
		m.require(verdict >= coverage.Accepted, "an answer without a warning about a loss lacks %+v", s)
		if m.exists(s) {
			m.require(verdict >= coverage.Unavailable, "an answer succeeds without %+v, which a stopped node has", s)
		} else if m.state.Tenant(s.tenant) != nil {
			m.require(names(status, s.tenant, at, Lost, Accepted, Unavailable), "%+v is lost, and the status does not say so", s)
			m.require(len(m.down) > 0 || names(status, s.tenant, at, Lost, Accepted), "%+v is lost, and no loss is named", s)
		}
	}
	for _, tenant := range modelTenants {
		fails, named := m.query(tenant, coverage.Always) >= coverage.Unavailable, names(status, tenant, coverage.Always, Unavailable, Lost)
		m.require(fails == named || m.state.Tenant(tenant) == nil, "queries of tenant %s fail: %v, the status says so: %v", tenant, fails, named)
	}
}

// checkDamage checks a sample that existed before a store lost data. The target's copy must
// not count as complete if it lacks the sample. If no copy of the sample is left, queries must fail
// until the operator accepts this loss, even if an earlier loss was accepted.
func (m *model) checkDamage(store ring.Store, s sample) {
	at := ring.Period{Begin: s.at, End: s.at}
	if len(m.assignments(store)) == 0 { // check this only for stores without copying: an accepted loss also covers samples that a target copied afterwards
		m.require(m.exists(s) || m.query(s.tenant, at) >= coverage.Unavailable, "an earlier acceptance covers the loss of %+v", s)
		return
	}
	for _, p := range m.view(s.tenant).Judge(coverage.Source{Ring: m.state.RingByID(s.ring), Period: at}) {
		counts := slices.ContainsFunc(p.Targets, func(t coverage.Replica) bool { return t.Store == store && t.Level == coverage.Whole })
		if counts && slices.Contains(p.Span.Slots, s.slot) && p.Span.Written.Touches(ring.Period{Begin: s.written, End: s.written}) {
			m.require(m.own(store).samples[s], "the target %d counts as whole without %+v", store, s)
		}
	}
}

// checkTolerance stops as many nodes as the reported failure tolerance allows, and checks that
// queries still succeed.
func (m *model) checkTolerance(status *Coverage) {
	if status.tolerance < 1 {
		return
	}
	down := m.down
	defer func() { m.down = down }()
	var up []string
	for _, member := range m.state.Members() {
		if !slices.Contains(down, member.GetName()) {
			up = append(up, member.GetName())
		}
	}
	for first := range up {
		m.down = slices.Clone(down)
		for i := range min(status.tolerance, len(up)) {
			m.down = append(m.down, up[(first+i*(1+len(m.log)%2))%len(up)])
		}
		for _, tenant := range modelTenants {
			m.require(m.state.Tenant(tenant) == nil || m.query(tenant, coverage.Always) < coverage.Unavailable, "%d nodes may fail, but tenant %s gets 503 without %v", status.tolerance, tenant, m.down)
		}
		for _, s := range m.acked {
			m.require(m.isAnswered(s) || !m.exists(s) || m.state.Tenant(s.tenant) == nil, "%d nodes may fail, but only %v have %+v", status.tolerance, m.down, s)
		}
	}
}

// checkEnd starts all members and asserts that every problem resolves, either automatically or
// after the losses are accepted once.
func (m *model) checkEnd() {
	m.down, m.log = nil, append(m.log, "the end")
	for m.heal() {
		m.checkAnswers(m.status())
	}
	for m.accept(); m.heal(); {
		m.checkAnswers(m.status())
	}
	for _, member := range m.state.Members() {
		if !state.Eligible(member) {
			why := StillNeeded(m.state, state.StoreOf(member.GetStore()), m.healths(), m.now)
			m.require(len(why) == 0, "the removal of %s does not end: %v", member.GetName(), why)
		}
	}
	m.try(&clusterpb.UndeleteTenant{Id: "a"})
	status := m.status()
	for _, f := range status.Findings {
		m.require(!f.IsProblem(), "the problem remains: %s", f)
	}
	m.checkAnswers(status)
	for _, r := range m.state.Rings() {
		for _, p := range m.view("").Judge(coverage.Source{Ring: r, Period: ring.Period{Begin: testTime + 2*state.Day, End: m.now}}) {
			m.require(len(status.Findings) > 0 || copiesOf(p) >= min(r.RF(), len(m.state.Eligible(r))), "%+v lacks a copy, and the status does not say so", p)
		}
	}
}
