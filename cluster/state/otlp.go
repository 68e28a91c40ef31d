package state

import (
	"cmp"
	"regexp"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits for a tenant's promoted resource attributes, each of which is a label of every series of
// the resource.
const (
	maxPromotedAttributes = 64
	maxAttributeBytes     = 256
)

// attributeName matches the names that can be promoted. A name without a letter or digit cannot be
// converted to a label name.
var attributeName = regexp.MustCompile(`^[._:/@-]*[A-Za-z0-9][A-Za-z0-9._:/@-]*$`)

// checkOTLP validates the OTLP options. prefix is prepended to field names in refusals.
func checkOTLP(prefix string, o *clusterpb.OTLPOptions) *clusterpb.Refusal {
	field, names := prefix+"otlp.promote_resource_attributes", o.GetPromoteResourceAttributes()
	if len(names) > maxPromotedAttributes {
		return Invalid(field, "%s has %d attributes: want at most %d", field, len(names), maxPromotedAttributes)
	}
	for _, name := range names {
		switch {
		case len(name) > maxAttributeBytes || !attributeName.MatchString(name):
			return Invalid(field, "%s %s: want an attribute name such as host.name, of at most %d letters, digits and ._:/@-", field, Quote(name), maxAttributeBytes)
		case name == "__name__":
			return Invalid(field, "%s: __name__ is reserved for the metric name; promote another attribute", field)
		}
	}
	return nil
}

// SetInitialSources makes a new cluster deduplicate pairs of senders and keep OTLP scopes apart, unless its settings say
// otherwise. The built-in defaults do neither, so that an upgrade does not change the series.
func SetInitialSources(s *clusterpb.Settings) {
	defaults := cmp.Or(s.GetTenantDefaults(), DefaultSettings().GetTenantDefaults())
	defaults.Ha = cmp.Or(defaults.GetHa(), &clusterpb.HAOptions{Enabled: new(true)})
	defaults.Otlp = cmp.Or(defaults.GetOtlp(), &clusterpb.OTLPOptions{InheritsAttributes: true})
	defaults.Otlp.PromoteScopeMetadata = cmp.Or(scopeOption(defaults), new(true))
	s.TenantDefaults = defaults
}

// scopeOption returns the field otlp.promote_scope_metadata, or nil if it is not set.
func scopeOption(s *clusterpb.TenantSpec) *bool {
	if s.GetOtlp() == nil {
		return nil
	}
	return s.GetOtlp().PromoteScopeMetadata
}

// setOTLP resolves the OTLP options, each of which has its own default.
func (c *TenantConfig) setOTLP(spec, defaults *clusterpb.TenantSpec) {
	scopes := cmp.Or(scopeOption(spec), scopeOption(defaults))
	c.PromoteScopes = scopes != nil && *scopes
	list := spec.GetOtlp()
	if list == nil || list.GetInheritsAttributes() {
		list = defaults.GetOtlp()
	}
	c.PromotedAttributes = list.GetPromoteResourceAttributes()
}
