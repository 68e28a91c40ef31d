package admin

import (
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Binding restricts a tenant token to some series.
type Binding struct {
	// Labels are set on each written series, and required of each read series.
	Labels map[string]string `json:"labels,omitempty"`
	// Match is a selector that each read series must match.
	Match string `json:"match,omitempty"`
}

func bindingOf(t *clusterpb.TenantToken) Binding { return Binding{state.TokenLabels(t), t.GetMatch()} }

// bind gives a new token the requested binding. An omitted field is copied from the replaced token, which may be nil.
// An empty field is refused, because it may come from an unset variable.
func (o tenantTokenRequest) bind(st *state.State, made, old *clusterpb.TenantToken) error {
	switch {
	case o.Labels != nil && len(o.Labels) == 0:
		return bad("labels", "labels is empty: give a label, or omit the field")
	case o.Match != nil && *o.Match == "":
		return bad("match", `match is empty: want a selector such as {customer="acme"}`)
	case o.Labels == nil:
		o.Labels = state.TokenLabels(old)
	}
	for _, name := range slices.Sorted(maps.Keys(o.Labels)) {
		if name != "" && name == st.Settings().GetSplitTenantLabel() {
			return bad("labels", "the label %s selects the tenant of a series (split_tenant_label): create a token of that tenant instead", name)
		}
		made.Labels = append(made.Labels, &clusterpb.ExternalLabel{Name: name, Value: o.Labels[name]})
	}
	made.Match = old.GetMatch()
	override(&made.Match, o.Match)
	filter, err := tenancy.TokenFilter(made)
	if err != nil {
		return bad("match", "%v", err)
	}
	if label := st.Settings().GetTenantLabel(); state.CoversOthers(made) && filter.Tests(label) {
		return bad("also", "a token for several tenants cannot be bound to the label %s: select the tenants with --also", label)
	}
	return nil
}

// bindingWarnings returns a warning if a token reads the series that lack all labels of its selector.
func bindingWarnings(t *clusterpb.TenantToken) []string {
	filter, _ := tenancy.TokenFilter(t) // bind has parsed it
	if len(filter) == 0 || slices.ContainsFunc(filter, func(m *labels.Matcher) bool { return !m.Matches("") }) {
		return nil
	}
	return []string{"the selector " + filter.String() + " also matches every series without its labels"}
}
