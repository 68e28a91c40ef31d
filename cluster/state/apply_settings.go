package state

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const maxMaxTenants = 1_000_000

// putSettings replaces the cluster settings. The tenant and replica labels are immutable, because
// blocks in the bucket carry them; if omitted, they keep their values, as do history, ignored_external_labels,
// trusted_networks and the default durability.
func putSettings(e *edit, c *clusterpb.PutSettings) (uint64, *clusterpb.Refusal) {
	old := e.next.settings
	if c.GetSettings() == nil {
		return 0, Invalid("settings", "the command has no settings")
	}
	if r := e.expect("settings", "", old.GetVersion()); r != nil {
		return 0, r
	}
	next := copyOf(c.GetSettings())
	if next.GetTenantLabel() == "" {
		next.TenantLabel = old.GetTenantLabel()
	}
	if next.GetReplicaLabel() == "" {
		next.ReplicaLabel = old.GetReplicaLabel()
	}
	if next.GetHistory() == "" {
		next.History = old.GetHistory()
	}
	next.IgnoredExternalLabels = cmp.Or(next.GetIgnoredExternalLabels(), old.GetIgnoredExternalLabels())
	if len(next.GetIgnoredExternalLabels().GetNames()) == 0 {
		next.IgnoredExternalLabels = nil
	}
	if e.next.Supports(SafeDefaults) {
		keepSafeSettings(old, next)
	}
	if r := firstRefusal(checkUnchanged("tenant_label", old.GetTenantLabel(), next.GetTenantLabel()),
		checkUnchanged("replica_label", old.GetReplicaLabel(), next.GetReplicaLabel()), checkSettings(next),
		checkHADefaults(&e.next, next.GetTenantDefaults().GetHa())); r != nil {
		return 0, r
	}
	next.Version = e.rev
	next.ChangedMs, next.ChangedBy = e.timeMs, e.requester()
	e.addFieldChanges("settings", "", settingsEventFields(old), settingsEventFields(next))
	was := e.next.TenantConfig(nil)
	next.FormerRetention, next.FormerBucketRetention = nil, nil
	e.next.settings = next
	is := e.next.TenantConfig(nil)
	next.FormerRetention = e.delayRetention(was.local(), is.local(), old.GetFormerRetention(), c.GetNow())
	next.FormerBucketRetention = e.delayRetention(was.bucket(), is.bucket(), old.GetFormerBucketRetention(), c.GetNow())
	subtractHash(e, kindSettings, old)
	addHash(e, kindSettings, next)
	e.recordAllWindows()
	e.keepDefaultExpiry(was.ConfiguredRetention)
	if was.Shards != is.Shards {
		if r := e.applyDefaultShards(); r != nil {
			return 0, r
		}
	}
	if was.Durability != is.Durability {
		applyDefaultDurability(e)
	}
	e.changed.Settings = true
	e.setEvent("settings changed", "", "")
	return e.rev, nil
}

func checkUnchanged(field, was, is string) *clusterpb.Refusal {
	if was == is {
		return nil
	}
	return Invalid(field, "%s is %q for as long as the cluster lives: blocks in the bucket carry it", field, was)
}

// fillSettings returns a new cluster's settings with defaults for the required fields.
func fillSettings(s *clusterpb.Settings) *clusterpb.Settings {
	out := DefaultSettings()
	out.AutoCreateTenants = false // an omitted bool cannot be distinguished from false
	if s.GetTenantDefaults() != nil {
		out.TenantDefaults = nil // clear the built-in tenant defaults, so that the given ones replace them
	}
	proto.Merge(out, s)
	return out
}

func checkSettings(s *clusterpb.Settings) *clusterpb.Refusal {
	switch {
	case s.GetTenantAuth() < clusterpb.TenantAuth_AUTH_TOKEN || s.GetTenantAuth() > clusterpb.TenantAuth_AUTH_CERTIFICATE:
		return Invalid("tenant_auth", "tenant_auth %d: want token, header or certificate", s.GetTenantAuth())
	case s.GetMaxTenants() < 1 || s.GetMaxTenants() > maxMaxTenants:
		return Invalid("max_tenants", "max_tenants %d: want 1 to %d", s.GetMaxTenants(), maxMaxTenants)
	case s.GetDeadAfterMs() < second || s.GetDeadAfterMs() > 365*Day:
		return Invalid("dead_after", "dead_after of %d ms: want a second to a year", s.GetDeadAfterMs())
	case s.GetMoveSeriesPerSecond() < 1 || s.GetMoveSeriesPerSecond() > maxLimit:
		return Invalid("move_series_per_second", "move_series_per_second %d: want at least 1", s.GetMoveSeriesPerSecond())
	case s.GetDeletionDelayMs() < 0 || s.GetDeletionDelayMs() > 365*Day:
		return Invalid("deletion_delay", "deletion_delay of %d ms: want 0 to a year", s.GetDeletionDelayMs())
	case HistoryOf(s) != HistoryOff && HistoryOf(s) != HistoryRead && HistoryOf(s) != HistoryManage:
		return Invalid("history", "history %s: want off, read or manage", Quote(s.GetHistory()))
	case s.GetTenantLabel() == s.GetReplicaLabel():
		return Invalid("replica_label", "the tenant's and the replica's label are both %s", Quote(s.GetTenantLabel()))
	}
	return firstRefusal(
		checkTenantID("default_tenant", s.GetDefaultTenant()),
		checkLabel("tenant_label", s.GetTenantLabel()),
		checkLabel("replica_label", s.GetReplicaLabel()),
		checkSplitLabel(s.GetSplitTenantLabel()),
		checkIgnoredLabels(s.GetIgnoredExternalLabels().GetNames()),
		checkCertificateField(s),
		checkNetworks(s.GetTrustedNetworks().GetNetworks()),
		checkQuerySettings(s),
		checkSpec("tenant_defaults.", s.GetTenantDefaults()),
	)
}

func checkLabel(field, name string) *clusterpb.Refusal {
	if labelName.MatchString(name) && !strings.HasPrefix(name, "__") {
		return nil
	}
	return Invalid(field, "%s %s: want a label name: letters, digits and _, not beginning with a digit or __", field, Quote(name))
}

func checkSplitLabel(name string) *clusterpb.Refusal {
	if name == "" {
		return nil
	}
	return checkLabel("split_tenant_label", name)
}

// Limits of the setting ignored_external_labels.
const maxIgnoredLabels, maxIgnoredLabelBytes = 64, 256

// CanIgnoreLabel reports whether ignored_external_labels accepts a name.
func CanIgnoreLabel(name string) bool {
	return len(name) <= maxIgnoredLabelBytes && labelName.MatchString(name) && name != "__name__"
}

func checkIgnoredLabels(names []string) *clusterpb.Refusal {
	const field = "ignored_external_labels"
	if len(names) > maxIgnoredLabels {
		return Invalid(field, "%s has %d names: want at most %d", field, len(names), maxIgnoredLabels)
	}
	for _, name := range names {
		if !CanIgnoreLabel(name) {
			return Invalid(field, "%s %s: want the name of an external label without its value, such as receive_cluster", field, Quote(name))
		}
	}
	return nil
}

func checkCertificateField(s *clusterpb.Settings) *clusterpb.Refusal {
	switch s.GetTenantCertificateField() {
	case "commonName", "organization", "organizationalUnit":
		return nil
	case "":
		if s.GetTenantAuth() != clusterpb.TenantAuth_AUTH_CERTIFICATE {
			return nil
		}
	}
	return Invalid("tenant_certificate_field", "tenant_certificate_field %s: want commonName, organization or organizationalUnit", Quote(s.GetTenantCertificateField()))
}

const (
	maxQueryTimeout     = Day
	maxQueryConcurrency = 10_000
)

// checkQuerySettings validates the query timeout, sample limit and concurrency, if they are set.
func checkQuerySettings(s *clusterpb.Settings) *clusterpb.Refusal {
	switch ms, samples, n := s.QueryTimeoutMs, s.QuerySamples, s.QueryConcurrency; {
	case ms != nil && (*ms < second || *ms > maxQueryTimeout):
		return Invalid("query_timeout", "query_timeout of %d ms: want a second to a day", *ms)
	case samples != nil && (*samples < 1 || *samples > maxLimit):
		return Invalid("query_samples", "query_samples %d: want at least 1", *samples)
	case n != nil && (*n < 1 || *n > maxQueryConcurrency):
		return Invalid("query_concurrency", "query_concurrency %d: want 1 to %d", *n, maxQueryConcurrency)
	}
	return nil
}
