package admin

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// otlpObject is the API representation of a tenant's OTLP options.
type otlpObject struct {
	// Promote lists the resource attributes that become labels. An empty list promotes none; if the
	// field is omitted, the default list applies.
	Promote *[]string `json:"promote_resource_attributes,omitempty"`
}

func otlpOf(o *clusterpb.OTLPOptions) *otlpObject {
	if o == nil {
		return nil
	}
	return &otlpObject{Promote: new(append([]string{}, o.GetPromoteResourceAttributes()...))}
}

// options converts the object to its protobuf form. It returns nil if no field is set.
func (o *otlpObject) options() *clusterpb.OTLPOptions {
	if o == nil || o.Promote == nil {
		return nil
	}
	return &clusterpb.OTLPOptions{PromoteResourceAttributes: *o.Promote}
}

// addUnpromoted warns about tenants whose OTLP resources can be merged into the same series. It
// ignores attributes that have been promoted since a node reported them.
func (o *Status) addUnpromoted(st *state.State, healths []*clusterpb.Health) {
	promoted := func(id string) []string { return st.TenantConfig(st.Tenant(id)).PromotedAttributes }
	missing := map[string][]string{}
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		for _, r := range h.GetReport().GetUnpromotedAttributes() {
			id := r.GetTenant()
			for _, name := range r.GetAttributes() {
				if !slices.Contains(promoted(id), name) && !slices.Contains(missing[id], name) {
					missing[id] = append(missing[id], name)
				}
			}
		}
	}
	for i, id := range slices.Sorted(maps.Keys(missing)) {
		if i == maxNamedTenants {
			o.warn(nil, "OTLP resources of more tenants can be merged; those tenants are listed once the first %d are corrected", maxNamedTenants)
			return
		}
		slices.Sort(missing[id])
		all := strings.Join(slices.Concat(promoted(id), missing[id]), ",")
		who, command := "tenant "+id, "muster tenant set "+id+" --promote-resource-attributes "+all
		if id == "" {
			who, command = "requests that are split by tenant", "muster settings set tenant_defaults.otlp.promote_resource_attributes="+all
		}
		o.warn([]Step{{When: "promotes the attributes to labels", Command: command}},
			"%s: OTLP resources that differ only in %s are merged into the same series, because they have no service.instance.id; add %s to otlp.promote_resource_attributes",
			who, strings.Join(missing[id], " or "), strings.Join(missing[id], ", "))
	}
}
