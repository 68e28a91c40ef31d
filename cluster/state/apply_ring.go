package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Limits for rings.
const (
	maxRings    = 256 // deleted rings count towards this limit
	maxPatterns = 10_000
)

// putRing creates a ring with its initial slot assignment, or replaces an existing ring's settings.
// Changing the settings moves no slots; the leader moves them later.
func putRing(e *edit, c *clusterpb.PutRing) (uint64, *clusterpb.Refusal) {
	old := e.next.Ring(c.GetName())
	if r := firstRefusal(checkName("name", "ring name", c.GetName()), e.expect("ring", c.GetName(), ringVersion(old)), e.next.checkRing(c)); r != nil {
		return 0, r
	}
	if r := checkPatterns(e, c); r != nil {
		return 0, r
	}
	if r := createOrReplaceRing(e, c); r != nil {
		return 0, r
	}
	if r := e.reroute(); r != nil {
		return 0, r
	}
	e.changed.Rings = true
	if old == nil {
		e.setEvent("ring created", c.GetName(), "")
	} else {
		e.setEvent("ring changed", c.GetName(), "")
	}
	return e.rev, nil
}

func ringVersion(r *Ring) uint64 {
	if r == nil {
		return 0
	}
	return r.Spec.GetVersion()
}

func (s *State) checkRing(c *clusterpb.PutRing) *clusterpb.Refusal {
	if r := checkName("name", "ring name", c.GetName()); r != nil {
		return r
	}
	rf := c.GetReplicationFactor()
	if rf < 1 || rf > ring.MaxReplicas {
		return Invalid("replication_factor", "replication factor %d: want 1 to %d", rf, ring.MaxReplicas)
	}
	if q := c.GetWriteQuorum(); q < clusterpb.WriteQuorum_MAJORITY || q > clusterpb.WriteQuorum_ALL {
		return Invalid("write_quorum", "write quorum %d: want majority, one or all", q)
	}
	return firstRefusal(checkNodes(s, c), checkSlots(c.GetSlots(), s.Ring(c.GetName())))
}

func checkNodes(s *State, c *clusterpb.PutRing) *clusterpb.Refusal {
	seen := map[string]bool{}
	for _, n := range c.GetNodes() {
		switch {
		case s.Member(n) == nil:
			return Invalid("nodes", "%s is no member: `muster cluster members` lists them", Quote(n))
		case s.Member(n).GetState() == clusterpb.MemberState_REMOVING:
			return Invalid("nodes", "%s is being removed: leave it out", n)
		case seen[n]:
			return Invalid("nodes", "%s is named twice", Quote(n))
		}
		seen[n] = true
	}
	if n := len(seen); n > 0 && n < int(c.GetReplicationFactor()) {
		return Invalid("nodes", "%s for %s: name more nodes, or lower the replication factor", Plural(n, "node"), Plural(int(c.GetReplicationFactor()), "replica"))
	}
	return nil
}

func checkSlots(slots uint32, old *Ring) *clusterpb.Refusal {
	if old != nil && slots != 0 && int(slots) != old.Table.Slots() {
		return Invalid("slots", "ring %s has %d slots for good: another number needs another ring", old.Spec.GetName(), old.Table.Slots())
	}
	if slots&(slots-1) != 0 || slots > ring.MaxSlots {
		return Invalid("slots", "%d slots: want a power of two, at most %d", slots, ring.MaxSlots)
	}
	return nil
}

// checkPatterns refuses tenant patterns that another ring already uses, and a second catch-all
// ring.
func checkPatterns(e *edit, c *clusterpb.PutRing) *clusterpb.Refusal {
	patterns := c.GetTenants()
	if len(patterns) > maxPatterns {
		return Invalid("tenants", "%d names and patterns: at most %d", len(patterns), maxPatterns)
	}
	for _, r := range e.next.Rings() {
		if r.Spec.GetName() != c.GetName() && len(patterns) == 0 && len(r.Spec.GetTenants()) == 0 {
			return Refuse(clusterpb.Refusal_INVALID, "tenants", "ring %s takes every tenant that no other ring claims, and only one ring can: name the tenants of %s", r.Spec.GetName(), c.GetName())
		}
	}
	own, seen := e.next.Ring(c.GetName()), make(map[string]bool, len(patterns))
	for _, p := range patterns {
		if r := checkPattern("tenants", p); r != nil {
			return r
		}
		if taken := e.next.claims().byText[p]; taken != nil && taken.ring != ringID(own) {
			return Invalid("tenants", "%s is claimed by ring %s already%s", Quote(p), e.next.RingByID(taken.ring).Spec.GetName(), takeOverHint(p, own))
		}
		if seen[p] {
			return Invalid("tenants", "%s is named twice", Quote(p))
		}
		seen[p] = true
	}
	return nil
}

// takeOverHint returns a hint with the CLI command that moves a tenant out of another ring that
// lists it by name.
func takeOverHint(pattern string, to *Ring) string {
	if to == nil || literalPrefixLen(pattern) < len(pattern) {
		return ""
	}
	return fmt.Sprintf(": `muster tenant set %s --ring %s` moves it in one step", pattern, to.Spec.GetName())
}

// newRing creates a ring and assigns its slots to the stores given in the command.
func (e *edit) newRing(c *clusterpb.PutRing) *clusterpb.Refusal {
	if len(e.next.rings) >= maxRings {
		return LimitReached("name", "there are %d rings, deleted ones with history included: that is the most", maxRings)
	}
	r := &Ring{Spec: specOfRing(c, e.rev)}
	if n := len(e.next.rings); n > 0 && e.next.rings[n-1].Spec.GetId() >= e.rev {
		// A ring's ID is normally the revision that created it. That ID is already taken because one command
		// can create several rings, so use the next free ID.
		r.Spec.Id, r.Spec.Born = e.next.rings[n-1].Spec.GetId()+1, e.rev
	}
	var err error
	if r.Table, err = ring.Empty(slotsOf(c), r.Quorum(), e.rev, e.timeMs); err != nil {
		return Invalid("slots", "%v", err)
	}
	if refusal := applyPlacement(e, r, c.GetPlacement()); refusal != nil {
		return refusal
	}
	e.setRing(r)
	return nil
}

// createOrReplaceRing creates a ring, or replaces the settings of the existing ring with that name.
func createOrReplaceRing(e *edit, c *clusterpb.PutRing) *clusterpb.Refusal {
	old := e.next.Ring(c.GetName())
	if old == nil {
		return e.newRing(c)
	}
	next := &Ring{Spec: copyOf(old.Spec), Table: old.Table}
	next.Spec.Tenants = slices.Clone(c.GetTenants())
	next.Spec.ReplicationFactor = c.GetReplicationFactor()
	next.Spec.WriteQuorum = c.GetWriteQuorum()
	next.Spec.Nodes = slices.Clone(c.GetNodes())
	next.Spec.Version = e.rev
	have, had := len(e.next.Eligible(next)), len(e.next.Eligible(old))
	if have < next.RF() && (next.RF() > old.RF() || have < had) {
		field := "replication_factor"
		if have < had {
			field = "nodes"
		}
		return Unsafe(field, "ring %s would have %s for %s: add nodes first", c.GetName(), Plural(have, "active node"), Plural(next.RF(), "replica"))
	}
	e.setRing(next)
	return nil
}

// deleteRing deletes a ring. Its ended epochs are kept until no read needs them.
func deleteRing(e *edit, c *clusterpb.DeleteRing) (uint64, *clusterpb.Refusal) {
	if r := checkName("name", "ring name", c.GetName()); r != nil {
		return 0, r
	}
	old := e.next.Ring(c.GetName())
	if r := e.expect("ring", c.GetName(), ringVersion(old)); r != nil {
		return 0, r
	}
	if old == nil {
		return 0, NotFound("there is no ring %s", c.GetName())
	}
	if r := e.endRing(old); r != nil {
		return 0, r
	}
	if r := checkTenantsClaimed(e, old); r != nil {
		return 0, r
	}
	if r := e.reroute(); r != nil {
		return 0, r
	}
	e.changed.Rings = true
	e.setEvent("ring deleted", c.GetName(), "")
	return 0, nil
}

// endRing marks a ring as deleted and ends the epochs of all its slots. Its history
// stays.
func (e *edit) endRing(old *Ring) *clusterpb.Refusal {
	steps := make([]ring.Step, old.Table.Slots())
	for i := range steps {
		s := old.Table.At(i)
		steps[i] = ring.Step{Slot: i, Quorum: s.Quorum, Base: s.Changed}
	}
	table, err := old.Table.Apply(steps, e.rev, e.timeMs)
	if err != nil {
		return Unsafe("", "ring %s: %v", old.Spec.GetName(), err)
	}
	next := &Ring{Spec: copyOf(old.Spec), Table: table}
	next.Spec.Deleted, next.Spec.DeletedTimeMs, next.Spec.Version = e.rev, e.timeMs, e.rev
	next.Spec.Move = nil
	e.setRing(next)
	return nil
}

// checkTenantsClaimed refuses to delete the last ring, or a ring whose tenants match no other
// ring's tenant patterns. It checks the rings in the given order.
func checkTenantsClaimed(e *edit, gone ...*Ring) *clusterpb.Refusal {
	if len(e.next.Rings()) == 0 && len(gone) > 0 {
		return Unsafe("", "%s is the last ring: a tenant that comes would have none", gone[0].Spec.GetName())
	}
	claims := e.next.claims()
	if claims.fallback.ring != 0 {
		return nil
	}
	homeless, example := map[uint64]int{}, map[uint64]string{}
	e.next.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if claims.find(t.GetId()).ring == 0 {
			homeless[t.GetRoute().GetRing()]++
			example[t.GetRoute().GetRing()] = t.GetId()
		}
		return true
	})
	for _, r := range gone {
		if id := r.Spec.GetId(); homeless[id] > 0 {
			return Unsafe("", "no other ring takes %s of ring %s, such as %s: let another ring claim them first", Plural(homeless[id], "tenant"), r.Spec.GetName(), example[id])
		}
	}
	return nil
}

// setRing stores a ring in the state, replacing any ring with the same ID, and computes the ring's
// hash.
func (e *edit) setRing(r *Ring) {
	i, found := findRing(e.next.rings, r.Spec.GetId())
	var old *clusterpb.Ring
	if found {
		old = e.next.rings[i].Spec
		e.next.objectsHash -= e.next.rings[i].hash
	}
	if r.Spec.GetVersion() == e.rev { // this command changed the ring's settings
		e.setRingAuthor(r.Spec, old)
	}
	r.hash = ringHash(r)
	e.next.objectsHash += r.hash
	e.next.rings = withObjectAt(e.next.rings, i, found, r)
	if !sameClaims(old, r.Spec) { // rebuild the tenant pattern index only if needed; most commands change only slots
		e.next.claims = claimsOf(e.next.rings)
	}
}

// setRingAuthor records in a ring when and by whom it was changed.
func (e *edit) setRingAuthor(r, old *clusterpb.Ring) {
	r.ChangedMs, r.ChangedBy = e.timeMs, e.requester()
	if old == nil {
		r.CreatedMs, r.CreatedBy = r.GetChangedMs(), r.GetChangedBy()
	}
	after := ringEventFields(r)
	if r.GetDeleted() != 0 {
		after = nil
	}
	e.addFieldChanges("ring", r.GetName(), ringEventFields(old), after)
}

// putRings atomically creates, replaces and deletes several rings. Tenant patterns are checked only
// after all changes are applied, so a tenant can move between two rings without passing through a
// third.
func putRings(e *edit, c *clusterpb.PutRings) (uint64, *clusterpb.Refusal) {
	if len(c.GetRings()) == 0 {
		return 0, Invalid("rings", "no ring is named")
	}
	var names []string
	for _, r := range c.GetRings() {
		name := r.GetRing().GetName()
		if refusal := checkName("rings", "ring name", name); refusal != nil {
			return 0, refusal
		}
		if slices.Contains(names, name) {
			return 0, Invalid("rings", "ring %s is named twice", name)
		}
		names = append(names, name)
	}
	if r := firstRefusal(restoreRings(e, c.GetRings()), checkAllTenantsClaimed(e, c.GetRings())); r != nil {
		return 0, r
	}
	if len(e.next.Rings()) == 0 {
		return 0, Unsafe("rings", "no ring would be left: a tenant that comes would have none")
	}
	if r := e.reroute(); r != nil {
		return 0, r
	}
	detail := ""
	if c.GetSource() != "" {
		detail = "from " + Truncate(c.GetSource(), 300)
	}
	e.setEvent(fmt.Sprintf("%s changed", Plural(len(names), "ring")), Truncate(strings.Join(names, ", "), 300), detail)
	return e.rev, nil
}
