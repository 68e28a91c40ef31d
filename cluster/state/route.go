package state

import (
	"slices"
	"strings"
	"sync"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// claims maps tenant IDs to rings. An exact name takes precedence, then the pattern with
// the longest literal prefix, then the longest pattern, then byte order. The ring without patterns
// gets all remaining tenants. Rings are referenced by ID, so the mapping stays valid while slots
// move.
type claims struct {
	// byText indexes all names and patterns. A valid tenant ID never equals a wildcard pattern.
	byText   map[string]*claim
	patterns patternTree
	fallback claim
}

// A claim pairs a tenant name or pattern with the ID of the ring that lists it, or 0 for no ring.
type claim struct {
	pattern string
	ring    uint64
}

// claimsOf returns a function that builds the tenant-to-ring mapping of the non-deleted rings on
// first use. It is lazy because one command may change many rings.
func claimsOf(rings []*Ring) func() *claims {
	specs := make([]*clusterpb.Ring, 0, len(rings))
	for _, r := range rings {
		if !r.Deleted() {
			specs = append(specs, r.Spec)
		}
	}
	return sync.OnceValue(func() *claims {
		c := &claims{byText: map[string]*claim{}}
		for _, r := range specs {
			if len(r.GetTenants()) == 0 {
				c.fallback = claim{ring: r.GetId()}
			}
			for _, p := range r.GetTenants() {
				own := &claim{p, r.GetId()}
				c.byText[p] = own
				if literalPrefixLen(p) < len(p) {
					c.patterns.add(own, p)
				}
			}
		}
		return c
	})
}

// find returns the best-matching pattern for a tenant ID, and that pattern's ring. The
// pattern is "" for the catch-all ring, and the ring is 0 if no ring matches.
func (c *claims) find(tenant string) claim {
	if own := c.byText[tenant]; own != nil {
		return *own
	}
	var s patternSearch
	s.search(&c.patterns, tenant)
	if s.best != nil {
		return *s.best
	}
	return c.fallback
}

// literalPrefixLen is the length of the pattern before its first special character.
func literalPrefixLen(pattern string) int {
	if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
		return i
	}
	return len(pattern)
}

// RouteOf returns the ring that a tenant ID is routed to, whether or not the tenant exists, or nil
// if no ring matches.
func (s *ringSet) RouteOf(tenant string) *Ring {
	r, _ := s.ClaimOf(tenant)
	return r
}

// ClaimOf is like RouteOf, but also returns the matching name or pattern, which is "" for the
// catch-all ring.
func (s *ringSet) ClaimOf(tenant string) (*Ring, string) {
	c := s.claims().find(tenant)
	if c.ring == 0 {
		return nil, ""
	}
	return s.RingByID(c.ring), c.pattern
}

// sameClaims reports whether two versions of a ring list the same tenant names and patterns. A nil
// ring is treated like a deleted ring.
func sameClaims(a, b *clusterpb.Ring) bool {
	gone := func(r *clusterpb.Ring) bool { return r == nil || r.GetDeleted() != 0 }
	return gone(a) == gone(b) && (gone(a) || slices.Equal(a.GetTenants(), b.GetTenants()))
}

// HasOpenRoute reports whether nodes may still send new writes of the tenant to one of its
// previous rings.
func HasOpenRoute(t *clusterpb.Tenant) bool {
	return slices.ContainsFunc(t.GetPastRoutes(), func(r *clusterpb.Route) bool { return r.GetClosed() == 0 })
}

// openRoutes finds the tenants' former ring assignments that writes may still use, and returns the
// revisions at which they ended, by ring ID.
func (s *tenantSet) openRoutes() map[uint64]map[uint64]bool {
	open := map[uint64]map[uint64]bool{}
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		for _, past := range t.GetPastRoutes() {
			if past.GetClosed() != 0 {
				continue
			}
			if open[past.GetRing()] == nil {
				open[past.GetRing()] = map[uint64]bool{}
			}
			open[past.GetRing()][past.GetTo()] = true
		}
		return true
	})
	return open
}

// ClosableRoutes finds the tenants' former ring assignments that no new write can use. The first
// result maps each ring ID to the newest revision at which such an assignment ended. The second
// reports whether other former assignments may still receive writes.
func (s *State) ClosableRoutes(announced map[ring.Store]uint64) (through map[uint64]uint64, waiting bool) {
	through = map[uint64]uint64{}
	for id, ends := range s.openRoutes() {
		r := s.RingByID(id)
		if r == nil {
			continue
		}
		for to := range ends {
			if r.Table.Passed(to, func(st ring.Store) uint64 { return announced[st] }, s.Lost) {
				through[id] = max(through[id], to)
			} else {
				waiting = true
			}
		}
	}
	return through, waiting
}
