package admin

import "github.com/muster-metrics/muster/proto/clusterpb"

// otlpObject is the API representation of a tenant's OTLP options.
type otlpObject struct {
	// Promote lists the resource attributes that become labels. An empty list promotes none; if the
	// field is omitted, the default list applies.
	Promote *[]string `json:"promote_resource_attributes,omitempty"`
	Scopes  *bool     `json:"promote_scope_metadata,omitempty"`
}

func otlpOf(o *clusterpb.OTLPOptions) *otlpObject {
	if o == nil {
		return nil
	}
	out := &otlpObject{Scopes: o.PromoteScopeMetadata}
	if !o.GetInheritsAttributes() {
		out.Promote = new(append([]string{}, o.GetPromoteResourceAttributes()...))
	}
	return out
}

// options converts the object to its protobuf form. It returns nil if no field is set.
func (o *otlpObject) options() *clusterpb.OTLPOptions {
	if o == nil || o.Promote == nil && o.Scopes == nil {
		return nil
	}
	out := &clusterpb.OTLPOptions{PromoteScopeMetadata: o.Scopes, InheritsAttributes: o.Promote == nil}
	override(&out.PromoteResourceAttributes, o.Promote)
	return out
}
