package prom

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/splitmeta"
)

// This file joins the records of package splitmeta, which assign a shared sender's metadata to its tenants.

// tenantMetadata holds the entries that one tenant stores, by their splitmeta.Kind.
type tenantMetadata struct {
	plain     families
	described map[splitmeta.Sender]families
	written   map[splitmeta.Sender]map[string]bool
}

func newTenantMetadata() tenantMetadata {
	return tenantMetadata{families{}, map[splitmeta.Sender]families{}, map[splitmeta.Sender]map[string]bool{}}
}

func (m tenantMetadata) add(family string, d metadataObject) {
	switch kind, from, name := splitmeta.Parse(family); kind {
	case splitmeta.Plain:
		m.plain.add(name, d)
	case splitmeta.Described:
		if m.described[from] == nil {
			m.described[from] = families{}
		}
		m.described[from].add(name, d)
	case splitmeta.Written:
		if m.written[from] == nil {
			m.written[from] = map[string]bool{}
		}
		m.written[from][name] = true
	}
}

// splitMetadata holds the facts that determine which metadata a request sees.
type splitMetadata struct {
	state   *state.State
	all     bool                      // whether the scope is all tenants
	tenants []*clusterpb.Tenant       // the tenants in the scope
	stored  map[string]tenantMetadata // the metadata of the tenants and of their senders' tenants, by ID
	names   map[string][]string       // the sorted recent metric names of the tenants, by ID
}

func (m splitMetadata) inScope(id string) bool {
	return m.all || slices.ContainsFunc(m.tenants, func(t *clusterpb.Tenant) bool { return t.GetId() == id })
}

// reachesOutside reports whether a token may write to a tenant outside the scope.
func (m splitMetadata) reachesOutside(token *clusterpb.TenantToken) bool {
	others := state.ExpandTenants(m.state, state.AlsoCovered(m.state, token))
	return state.TokenAllows(token, true) && slices.ContainsFunc(others, func(id string) bool { return !m.inScope(id) })
}

// mayDescribeOthers reports whether a tenant's plain metadata may describe tenants outside the scope. It includes the
// metadata of shared senders without a token, and of all shared senders before cluster version 10.
func (m splitMetadata) mayDescribeOthers(t *clusterpb.Tenant) bool {
	s := m.state.Settings()
	if m.all || s.GetSplitTenantLabel() == "" {
		return false
	}
	isDefault := s.GetTenantAuth() == clusterpb.TenantAuth_AUTH_HEADER && t.GetId() == s.GetDefaultTenant()
	return (isDefault && len(m.tenants) < m.state.TenantCount()) || slices.ContainsFunc(t.GetTokens(), m.reachesOutside)
}

// needsNames reports whether the result depends on the tenants' recent metric names.
func (m splitMetadata) needsNames() bool {
	return !m.all && slices.ContainsFunc(m.tenants, func(t *clusterpb.Tenant) bool {
		return len(m.stored[t.GetId()].written) > 0 || m.mayDescribeOthers(t)
	})
}

// unreadSenders returns the tenants outside the scope whose shared senders have written to a tenant in the scope.
func (m splitMetadata) unreadSenders() []*clusterpb.Tenant {
	found := map[string]*clusterpb.Tenant{}
	for _, stored := range m.stored {
		for from := range stored.written {
			if t := m.state.Tenant(from.Tenant); t != nil && !m.inScope(from.Tenant) {
				found[from.Tenant] = t
			}
		}
	}
	return slices.Collect(maps.Values(found))
}

// visible returns the metadata of the tenants. A shared sender's metadata is restricted to the recent metrics that it
// has written to them, unless the scope has all its tenants. If onlyRecent is set, other metadata is restricted to the
// recent metrics of all tenants.
func (m splitMetadata) visible(onlyRecent bool) families {
	out, unsplit := families{}, families{}
	for _, t := range m.tenants {
		stored := m.stored[t.GetId()]
		own, undescribed := stored.plain.describing(m.names[t.GetId()])
		if m.mayDescribeOthers(t) {
			out.merge(own.agreed())
		} else {
			unsplit.merge(stored.plain)
		}
		for from, described := range stored.described {
			if m.hasAllTenantsOf(from) {
				unsplit.merge(described)
			}
		}
		out.merge(m.fromSenders(stored, undescribed))
	}
	if onlyRecent {
		names := slices.Concat(slices.Collect(maps.Values(m.names))...)
		slices.Sort(names)
		unsplit, _ = unsplit.describing(slices.Compact(names))
	}
	out.merge(unsplit)
	return out
}

// hasAllTenantsOf reports whether the scope has every tenant that a sender can have written to.
func (m splitMetadata) hasAllTenantsOf(from splitmeta.Sender) bool {
	token := state.TenantToken(m.state.Tenant(from.Tenant), from.Token)
	hasOutsider := slices.ContainsFunc(token.GetAlso(), func(c *clusterpb.CoveredTenant) bool { return !m.inScope(c.GetId()) })
	return m.all || (token != nil && m.inScope(from.Tenant) && !hasOutsider)
}

// fromSenders returns the shared senders' metadata for the sorted metric names that each has written to a tenant.
func (m splitMetadata) fromSenders(tenant tenantMetadata, names []string) families {
	all := families{}
	for from, written := range tenant.written {
		if m.hasAllTenantsOf(from) {
			continue
		}
		described := m.stored[from.Tenant].described[from]
		// The plain metadata may come from other senders, but with tenant_auth=header any client can read it.
		if from.Token == "" && m.state.Settings().GetTenantAuth() == clusterpb.TenantAuth_AUTH_HEADER {
			described = m.stored[from.Tenant].plain
		}
		found, _ := described.describing(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !written[name] }))
		all.merge(found)
	}
	return all.agreed()
}

// describing returns the descriptions that apply to the sorted metric names, and the names without a description.
// A name such as jobs_count may be both a family and a part of the family jobs. It counts as a part only if another
// name, such as jobs_bucket, shows that the series belong to that family.
func (f families) describing(names []string) (found families, undescribed []string) {
	found = families{}
	parts := map[string]bool{}
	for family, list := range f {
		for _, d := range list {
			if !f.hasParts(family, d.Type, names) {
				continue
			}
			found.add(family, d)
			for _, suffix := range splitmeta.SeriesSuffixes[d.Type] {
				parts[family+suffix] = true
			}
		}
	}
	for _, name := range names {
		if parts[name] {
			continue
		}
		if f[name] == nil {
			undescribed = append(undescribed, name)
		}
		for _, d := range f[name] {
			found.add(name, d)
		}
	}
	return found, undescribed
}

// hasParts reports whether the sorted metric names include the family's name with a suffix of its type. Names that
// are families of their own do not count.
func (f families) hasParts(family, kind string, names []string) bool {
	return slices.ContainsFunc(splitmeta.SeriesSuffixes[kind], func(suffix string) bool {
		_, found := slices.BinarySearch(names, family+suffix)
		return found && f[family+suffix] == nil
	})
}

// agreed returns one description per family, with only the fields on which its descriptions agree. Different
// descriptions may come from the metrics of different tenants, and nothing shows which is whose.
func (f families) agreed() families {
	out := families{}
	for family, list := range f {
		common := list[0]
		for _, d := range list[1:] {
			if d.Type != common.Type {
				common.Type = "unknown"
			}
			if d.Help != common.Help {
				common.Help = ""
			}
			if d.Unit != common.Unit {
				common.Unit = ""
			}
		}
		out.add(family, common)
	}
	return out
}
