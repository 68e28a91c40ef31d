package prom

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Remote write 1.0 sends metadata without labels, so split_tenant_label cannot assign it, and the sender's tenant
// stores it for all tenants that the sender writes to. This file assigns it by metric name when it is read.

// A splitSender is a tenant whose requests can be split, so that its metadata may describe other tenants' series.
type splitSender struct {
	tenant *clusterpb.Tenant
	// targets has the IDs of the tenants that the requests can write to, including the sender's.
	targets map[string]bool
}

// splitSenders returns the senders that can write both to a tenant in the scope and to a tenant outside it.
func splitSenders(st *state.State, s scope) (senders []splitSender) {
	if s.all || st.Settings().GetSplitTenantLabel() == "" {
		return nil
	}
	selected := map[string]bool{}
	for _, t := range s.tenants(st) {
		selected[t.GetId()] = true
	}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		targets := splitTargets(st, t)
		inside := 0
		for id := range targets {
			if selected[id] {
				inside++
			}
		}
		if inside > 0 && inside < len(targets) {
			senders = append(senders, splitSender{t, targets})
		}
		return true
	})
	return senders
}

// splitTargets returns the tenants that a tenant's tokens can write to, or nil if they cover no other tenant.
//
// With tenant_auth=header, every tenant can write to all others, which does not show that it does. Only the default
// tenant then counts as a sender to all, because any request without a header can read its metadata anyway.
func splitTargets(st *state.State, t *clusterpb.Tenant) map[string]bool {
	var ids []string
	for _, token := range t.GetTokens() {
		if state.TokenAllows(token, true) {
			ids = append(ids, state.AlsoCovered(st, token)...)
		}
	}
	if st.Settings().GetTenantAuth() == clusterpb.TenantAuth_AUTH_HEADER && t.GetId() == st.Settings().GetDefaultTenant() {
		st.WalkTenants("", func(other *clusterpb.Tenant) bool {
			ids = append(ids, other.GetId())
			return true
		})
	}
	if len(ids) == 0 {
		return nil
	}
	targets := map[string]bool{t.GetId(): true}
	for _, id := range ids {
		targets[id] = true
	}
	return targets
}

// splitMetadata holds the facts that determine which metadata a request sees.
type splitMetadata struct {
	tenants []*clusterpb.Tenant // the tenants in the scope
	senders []splitSender
	stored  map[string]families // the metadata of the tenants and senders, by ID
	names   map[string][]string // the sorted recent metric names of the tenants, by ID
}

// sources returns the tenants whose metadata must be read.
func (m splitMetadata) sources() []*clusterpb.Tenant {
	all := slices.Clone(m.tenants)
	for _, s := range m.senders {
		if !slices.Contains(m.tenants, s.tenant) {
			all = append(all, s.tenant)
		}
	}
	return all
}

// visible returns the metadata of the tenants. A sender's metadata is always restricted to the recent metrics of a
// tenant that it writes to. If onlyRecent is set, other metadata is restricted to the recent metrics of all tenants.
func (m splitMetadata) visible(onlyRecent bool) families {
	out, unsplit := families{}, families{}
	for _, t := range m.tenants {
		id := t.GetId()
		own, undescribed := m.stored[id].describing(m.names[id])
		if slices.ContainsFunc(m.senders, func(s splitSender) bool { return s.tenant == t }) {
			out.merge(own.agreed())
		} else {
			unsplit.merge(m.stored[id])
		}
		out.merge(m.fromSenders(id, undescribed))
	}
	if onlyRecent {
		names := slices.Concat(slices.Collect(maps.Values(m.names))...)
		slices.Sort(names)
		unsplit, _ = unsplit.describing(slices.Compact(names))
	}
	out.merge(unsplit)
	return out
}

// fromSenders returns the metadata that the senders of a tenant have for its sorted metric names.
func (m splitMetadata) fromSenders(tenant string, names []string) families {
	all := families{}
	for _, s := range m.senders {
		if s.targets[tenant] && s.tenant.GetId() != tenant {
			found, _ := m.stored[s.tenant.GetId()].describing(names)
			all.merge(found)
		}
	}
	return all.agreed()
}

// seriesSuffixes lists, by metric type, the suffixes that turn the name of a family into the names of its series.
// See https://prometheus.io/docs/specs/om/open_metrics_spec/#suffixes.
var seriesSuffixes = map[string][]string{
	"counter":        {"_total"},
	"histogram":      {"_bucket", "_count", "_sum"},
	"gaugehistogram": {"_bucket", "_gcount", "_gsum", "_count", "_sum"},
	"summary":        {"_count", "_sum"},
	"info":           {"_info"},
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
			for _, suffix := range seriesSuffixes[d.Type] {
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
	return slices.ContainsFunc(seriesSuffixes[kind], func(suffix string) bool {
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
