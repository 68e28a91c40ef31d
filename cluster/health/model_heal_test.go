package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// heal performs one step of the background work of the leader and the running nodes, so that other
// events can interleave with copying. It reports whether anything changed.
func (m *model) heal() (progress bool) {
	progress = m.endRemovals() // finish removals first: a real leader may do so before the nodes have noticed the last simulated event
	progress = m.assign() || progress
	for _, member := range m.state.Members() {
		store := state.StoreOf(member.GetStore())
		if !m.isUp(store) {
			continue
		}
		for _, tenant := range modelTenants {
			before := m.own(store).gaps[tenant]
			var left []coverage.Gap
			for _, g := range before {
				if !m.fillGap(store, tenant, &g) {
					left = append(left, g)
				}
			}
			m.own(store).gaps[tenant], progress = left, progress || !slices.Equal(left, before)
		}
		progress = state.Eligible(member) && m.copyEpochs(store) || progress
	}
	return m.endRemovals() || progress
}

// assign chooses and commits the stores that will copy under-replicated epochs.
func (h *history) assign() (assigned bool) {
	for _, r := range h.state.AllRings() {
		if c := coverage.NewPlanner(h.state, h.now).Assign(r); c != nil {
			h.do(c)
			assigned = true
		}
	}
	return assigned
}

// assignments returns the revisions at which a store was chosen as a copy target.
func (h *history) assignments(store ring.Store) (revisions []uint64) {
	for _, r := range h.state.AllRings() {
		for s := range r.Table.Spans() {
			if revision := s.Assigned(store); revision != 0 && !slices.Contains(revisions, revision) {
				revisions = append(revisions, revision)
			}
		}
	}
	return revisions
}

// endRemovals completes the removal of nodes whose data is no longer needed, and checks that this
// loses no samples and fails no queries.
func (m *model) endRemovals() (removed bool) {
	for _, member := range m.state.Members() {
		store := state.StoreOf(member.GetStore())
		if member.GetState() != clusterpb.MemberState_REMOVING || len(StillNeeded(m.state, store, m.healths(), m.now)) > 0 {
			continue
		}
		complete := slices.DeleteFunc(slices.Clone(m.acked), func(s sample) bool { return !m.exists(s) })
		lost := len(m.status().Of(Lost))
		if !m.try(&clusterpb.RemoveMember{Name: member.GetName()}) {
			continue
		}
		delete(m.disks, store)
		for _, s := range complete {
			m.require(m.exists(s), "the removal of %s has lost %+v", member.GetName(), s)
		}
		m.require(lost > 0 || len(m.status().Of(Lost)) == 0, "the removal of %s has caused a named loss", member.GetName())
		removed = true
	}
	return removed
}

// fetch copies a tenant's samples in a time range from the replicas of the selected
// epochs, and returns the ranges that remain incomplete. It reads from no more stores than a
// complete result requires.
func (m *model) fetch(self ring.Store, tenant string, period ring.Period, chosen func(*ring.Span) bool) (faults []coverage.Part) {
	view, asked := m.view(tenant), map[ring.Store]bool{self: true}
	answers := view.Copies
	view.Copies = func(of ring.Store) []coverage.Copy {
		copies := answers(of)
		if len(copies) > 0 && !asked[of] {
			return []coverage.Copy{{Node: of, Silent: true}}
		}
		return copies
	}
	for all := coverage.Sources(m.state, m.state.TenantWithData(tenant), period, m.now); ; {
		faults = nil
		for _, source := range all {
			faults = append(faults, slices.DeleteFunc(view.Faults(source), func(p coverage.Part) bool { return !chosen(p.Span) })...)
		}
		var sources []ring.Store
		for _, p := range faults {
			sources = append(sources, slices.DeleteFunc(p.Span.Holders(), func(s ring.Store) bool { return asked[s] || !m.isUp(s) })...)
		}
		if len(sources) == 0 {
			return faults
		}
		source := sources[m.random.IntN(len(sources))]
		asked[source] = true
		for s := range m.own(source).samples {
			if s.tenant == tenant && slices.ContainsFunc(faults, func(p coverage.Part) bool {
				return p.Span.Holds(source) && s.ring == p.RingID() && slices.Contains(p.Table().Shards().InRing(p.Span.Slots), s.slot) && period.Touches(ring.Period{Begin: s.at, End: s.at})
			}) {
				m.own(self).samples[s] = true
			}
		}
	}
}

// fillGap fetches a store's missing samples in a time range and reports whether the range is now
// complete. It sets the range's Refetched field once the store's copying progress reflects the
// fetched samples.
func (m *model) fillGap(self ring.Store, tenant string, g *coverage.Gap) (ends bool) {
	faults := m.fetch(self, tenant, m.state.Reach()(g.Period), func(s *ring.Span) bool { return s.Holds(self) })
	if !g.Refetched {
		if slices.ContainsFunc(faults, func(p coverage.Part) bool { return p.Span.Assigned(self) != 0 && p.Verdict >= coverage.Unavailable }) {
			return false
		}
		for _, p := range faults {
			if revision := p.Span.Assigned(self); revision != 0 {
				b := m.progressOf(self, revision)
				b.gaps[tenant] = addGap(b.gaps[tenant], coverage.Gap{Period: p.Period, Level: coverage.Salvaged})
			}
		}
		g.Refetched = true
	}
	return !slices.ContainsFunc(faults, func(p coverage.Part) bool { return p.Span.Replicas.Has(self) })
}

func (m *model) progressOf(self ring.Store, revision uint64) *copyProgress {
	all := m.own(self).assignments
	if all[revision] == nil {
		all[revision] = &copyProgress{coverage.FarTime, map[string][]coverage.Gap{}}
	}
	return all[revision]
}

// copyEpochs moves each of a store's watermarks two days further into the past, and retries the
// periods that are still missing.
func (m *model) copyEpochs(self ring.Store) (progress bool) {
	for _, revision := range m.assignments(self) {
		b := m.progressOf(self, revision)
		from := min(b.from, m.now) - 2*state.Day
		if from < testTime {
			from = -coverage.FarTime
		}
		for _, tenant := range modelTenants {
			old := b.gaps[tenant]
			if from < b.from {
				old = append(old, coverage.Gap{Period: ring.Period{Begin: from, End: b.from - 1}})
			}
			var gaps []coverage.Gap
			for _, g := range old {
				if g.Level != coverage.Damaged {
					gaps = append(gaps, g)
					continue
				}
				for _, p := range m.fetch(self, tenant, g.Period, func(s *ring.Span) bool { return s.Assigned(self) == revision }) {
					gap := coverage.Gap{Period: p.Period}
					if p.Verdict == coverage.Accepted {
						gap.Level = coverage.Salvaged
					}
					gaps = addGap(gaps, gap)
				}
			}
			progress = progress || from < b.from || missingTime(gaps) < missingTime(old)
			b.gaps[tenant] = gaps
		}
		b.from = from
	}
	return progress
}

// addGap adds a time range with missing samples to a list, merging it with adjacent or overlapping
// ranges of the same severity.
func addGap(all []coverage.Gap, gap coverage.Gap) []coverage.Gap {
	all = slices.DeleteFunc(all, func(g coverage.Gap) bool {
		if g.Level != gap.Level || !g.Widen(1).Touches(gap.Period) {
			return false
		}
		gap.Period = ring.Period{Begin: min(g.Begin, gap.Begin), End: max(g.End, gap.End)}
		return true
	})
	return append(all, gap)
}

func missingTime(gaps []coverage.Gap) (sum int64) {
	for _, g := range gaps {
		if g.Level == coverage.Damaged {
			sum += g.End - g.Begin + 1
		}
	}
	return sum
}
