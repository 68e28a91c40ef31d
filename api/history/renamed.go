package history

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb/exported"
)

// An upload renames a series' own tenant or replica label to the first free exported_ name (package
// exported). A tenant must see the same series on both sides of its retention, so reads restore the
// name. Matchers on these names are applied here, after that, and never reach a gateway, which
// would apply them to the blocks' external labels.

// added returns the sorted names of the labels that uploads add.
func (t Tenant) added() exported.Names {
	return exported.Names{min(t.Label, t.ReplicaLabel), max(t.Label, t.ReplicaLabel)}
}

// mayBeRenamed reports whether an upload may have removed or added a label with this name.
func (t Tenant) mayBeRenamed(name string) bool {
	return name == exported.Mark || t.added().Involves(name)
}

// restore reverses the renaming in the labels of a series without external labels. Older blocks store
// a series that was written with exported_tenant_id like a series that was written with tenant_id, so
// Selection.WroteAs decides between the two.
func (r request) restore(ls labels.Labels) labels.Labels {
	return r.Tenant.added().Restore(ls, r.form, r.WroteAs)
}

// split returns disjoint lists of matchers for the gateways, which together select at least the
// series that match ms, and the matchers that must be checked after restoring the labels.
func (t Tenant) split(ms []*labels.Matcher) (parts [][]*labels.Matcher, later []*labels.Matcher) {
	var plain []*labels.Matcher
	for _, m := range ms {
		if m.Name == exported.Mark && !m.Matches("") {
			plain = append(plain, exported.Having(m.Name)...)
		}
		if t.mayBeRenamed(m.Name) {
			later = append(later, m)
		} else {
			plain = append(plain, m)
		}
	}
	for _, original := range t.added() {
		once := t.added().After(original)
		twice := t.added().After(once)
		i := slices.IndexFunc(later, func(m *labels.Matcher) bool { return (m.Name == original || m.Name == once) && !m.Matches("") })
		if i < 0 {
			continue
		}
		// The value is under the first exported_ name, unless the series also has the second.
		moved := *later[i]
		moved.Name = once
		return [][]*labels.Matcher{
			slices.Concat(plain, []*labels.Matcher{&moved}, exported.Lacking(twice)),
			slices.Concat(plain, exported.Having(once, twice)),
		}, later
	}
	return [][]*labels.Matcher{plain}, later
}
