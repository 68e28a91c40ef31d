package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// eventField is a field of an object as events show it, under its name in the admin API.
// Events show only the fields that are listed in this file: never secrets, their hashes
// or slot tables.
type eventField struct {
	field string
	value string // "" if the field is not set
	list  []string
}

func tenantEventFields(t *clusterpb.Tenant) []eventField {
	if t == nil {
		return nil
	}
	facts := append([]eventField{{field: "state", value: TenantStateText(t.GetState())}}, specEventFields("", t.GetSpec())...)
	var tokens []string
	for _, tok := range t.GetTokens() {
		tokens = append(tokens, tok.GetId())
	}
	return append(facts, eventField{field: "tokens", list: tokens})
}

func specEventFields(prefix string, s *clusterpb.TenantSpec) []eventField {
	var facts []eventField
	for _, f := range specFields(s) {
		format := durationText
		if strings.HasPrefix(f.name, "limits.") {
			format = numberText
		}
		facts = append(facts, eventField{field: prefix + f.name, value: textIfSet(f.value, format)})
	}
	if s != nil && s.Shards != nil {
		facts = append(facts, eventField{field: prefix + "shards", value: ShardsText(s.GetShards())})
	} else {
		facts = append(facts, eventField{field: prefix + "shards"})
	}
	starts := ""
	if s != nil && s.StartTimestamps != nil {
		starts = StartTimestampsText(s.GetStartTimestamps())
	}
	facts = append(facts, haEventFields(prefix+"ha.", s.GetHa())...)
	facts = append(facts, ruleOptionEventFields(prefix+"rules.", s.GetRules())...)
	experimental := ""
	if q := s.GetQuery(); q != nil && q.ExperimentalFunctions != nil {
		experimental = strconv.FormatBool(q.GetExperimentalFunctions())
	}
	return append(facts, eventField{field: prefix + "start_timestamps", value: starts}, eventField{field: prefix + "relabel", list: ruleTexts(s.GetRelabel())},
		eventField{field: prefix + "query.experimental_functions", value: experimental},
		eventField{field: prefix + "series_retention", list: retentionEntryTexts(s.GetSeriesRetention())},
		eventField{field: prefix + "series_per_metric", list: limits.PerMetricTexts(s.GetSeriesPerMetric())},
		eventField{field: prefix + "durability", value: s.GetDurability()},
		eventField{field: prefix + "otlp.promote_resource_attributes", list: s.GetOtlp().GetPromoteResourceAttributes()},
		eventField{field: prefix + "otlp.promote_scope_metadata", value: textIfSet(scopeOption(s), strconv.FormatBool)})
}

func ringEventFields(r *clusterpb.Ring) []eventField {
	if r == nil {
		return nil
	}
	return []eventField{
		{field: "tenants", list: r.GetTenants()},
		{field: "replication_factor", value: strconv.FormatUint(uint64(r.GetReplicationFactor()), 10)},
		{field: "write_quorum", value: modeOf(r.GetWriteQuorum()).String()},
		{field: "nodes", list: r.GetNodes()},
	}
}

func memberEventFields(m *clusterpb.Member) []eventField {
	if m == nil {
		return nil
	}
	condition := strings.ToLower(m.GetState().String())
	if m.GetState() == clusterpb.MemberState_ACTIVE && IsAway(m) {
		condition = "away"
	}
	return []eventField{
		{field: "state", value: condition},
		{field: "weight", value: strconv.FormatUint(uint64(m.GetWeight()), 10)},
		{field: "zone", value: m.GetZone()},
		{field: "address", value: m.GetAddress()},
		{field: "http_address", value: m.GetHttpAddress()},
		{field: "write_address", value: m.GetWriteAddress()},
		{field: "store_address", value: m.GetStoreAddress()},
		{field: "store", value: strconv.FormatUint(uint64(m.GetStore()), 10)},
	}
}

func settingsEventFields(s *clusterpb.Settings) []eventField {
	if s == nil {
		return nil
	}
	return slices.Concat([]eventField{
		{field: "default_tenant", value: s.GetDefaultTenant()},
		{field: "tenant_label", value: s.GetTenantLabel()},
		{field: "replica_label", value: s.GetReplicaLabel()},
		{field: "tenant_auth", value: strings.ToLower(strings.TrimPrefix(s.GetTenantAuth().String(), "AUTH_"))},
		{field: "tenant_certificate_field", value: s.GetTenantCertificateField()},
		{field: "split_tenant_label", value: s.GetSplitTenantLabel()},
		{field: "auto_create_tenants", value: strconv.FormatBool(s.GetAutoCreateTenants())},
		{field: "max_tenants", value: strconv.FormatInt(s.GetMaxTenants(), 10)},
		{field: "dead_after", value: durationText(s.GetDeadAfterMs())},
		{field: "maintenance", value: strconv.FormatBool(s.GetMaintenance())},
		{field: "move_series_per_second", value: strconv.FormatInt(s.GetMoveSeriesPerSecond(), 10)},
		{field: "deletion_delay", value: textIfSet(s.DeletionDelayMs, durationText)},
	}, specEventFields("tenant_defaults.", s.GetTenantDefaults()), []eventField{
		{field: "query_timeout", value: textIfSet(s.QueryTimeoutMs, durationText)},
		{field: "query_samples", value: textIfSet(s.QuerySamples, numberText)},
		{field: "query_concurrency", value: textIfSet(s.QueryConcurrency, numberText)},
		{field: "query_cache", value: textIfSet(s.QueryCache, strconv.FormatBool)},
		{field: "query_folding", value: textIfSet(s.QueryFolding, strconv.FormatBool)},
		{field: "history", value: HistoryOf(s)},
		{field: "ignored_external_labels", list: s.GetIgnoredExternalLabels().GetNames()},
		{field: "keep_split_label", value: strconv.FormatBool(s.GetKeepSplitLabel())},
		{field: "trusted_networks", list: s.GetTrustedNetworks().GetNetworks()},
	})
}

func tokenEventFields(t *clusterpb.Token) []eventField {
	if t == nil {
		return nil
	}
	expires := "never"
	if t.GetExpiresMs() != 0 {
		expires = TimeText(t.GetExpiresMs())
	}
	fields := []eventField{
		{field: "role", value: roleText(t.GetRole())},
		{field: "expires", value: expires},
		{field: "used_by", value: t.GetBoundName()},
	}
	if t.GetUses() > 0 { // a multi-use token lists the nodes that used it, instead of being bound to one name
		fields[2].list = TokenUsers(t)
		fields = append(fields, eventField{field: "uses", value: strconv.FormatUint(uint64(t.GetUses()), 10)})
	}
	return fields
}

// textIfSet formats an optional value, and returns "" if it is nil.
func textIfSet[T any](v *T, format func(T) string) string {
	if v == nil {
		return ""
	}
	return format(*v)
}

func numberText(n int64) string { return strconv.FormatInt(n, 10) }

// durationText formats milliseconds as a Prometheus duration, such as 15d.
func durationText(ms int64) string {
	return model.Duration(time.Duration(ms) * time.Millisecond).String()
}

// addFieldChanges adds the changed fields of an object to the event. The list of old fields is
// empty for a new object, and the list of new fields is empty for a deleted object.
func (e *eventDraft) addFieldChanges(what, name string, before, after []eventField) {
	for i := range max(len(before), len(after)) {
		var was, is eventField
		if i < len(before) {
			was = before[i]
		}
		if i < len(after) {
			is = after[i]
		}
		c := &clusterpb.FieldChange{Field: cmp.Or(is.field, was.field), Before: was.value, After: is.value}
		if was.list != nil || is.list != nil {
			c.Before, c.After = listChange(was.list, is.list)
		}
		if c.GetBefore() != c.GetAfter() {
			e.changes = append(e.changes, objectChange{what, name, c})
		}
	}
}

// objectChange is a changed field and the object that has it.
type objectChange struct {
	what, name string
	change     *clusterpb.FieldChange
}

// maxFieldText is the maximum length of a field value in an event, in bytes.
const maxFieldText = 200

// listChange formats a changed list for an event: short lists in full, and long lists as their
// differences.
func listChange(was, is []string) (before, after string) {
	before, after = strings.Join(was, ","), strings.Join(is, ",")
	if len(before) <= maxFieldText && len(after) <= maxFieldText {
		return before, after
	}
	return onlyIn("-", was, is), onlyIn("+", is, was)
}

// onlyIn formats the elements of a that are not in b, each prefixed with sign.
func onlyIn(sign string, a, b []string) string {
	other := make(map[string]bool, len(b))
	for _, s := range b {
		other[s] = true
	}
	own := slices.DeleteFunc(slices.Clone(a), func(s string) bool { return other[s] })
	var out strings.Builder
	for i, s := range own {
		if out.Len()+len(s)+2 > maxFieldText-20 {
			fmt.Fprintf(&out, " and %d more", len(own)-i)
			break
		}
		if i > 0 {
			out.WriteByte(',')
		}
		out.WriteString(sign + s)
	}
	return out.String()
}

// moveEventFields returns the event fields that describe a ring's slot move.
func moveEventFields(m *clusterpb.Move) []eventField {
	value := ""
	switch {
	case m.GetCancelled() != 0:
		value = "cancelled: " + MoveCauseText(m)
	case m != nil:
		value = MoveCauseText(m)
	}
	return []eventField{{field: "move", value: value}}
}

// ruleTexts formats relabelling rules for an event.
func ruleTexts(rules *clusterpb.RelabelRules) []string {
	if rules == nil {
		return nil
	}
	if len(rules.GetRules()) == 0 {
		return []string{"none"}
	}
	out := make([]string, 0, len(rules.GetRules()))
	for _, r := range rules.GetRules() {
		var b strings.Builder
		b.WriteString(r.GetAction())
		if r.GetAction() == "" {
			b.WriteString("replace")
		}
		add := func(name, value string, there bool) {
			if there {
				b.WriteString(" " + name + "=" + strconv.Quote(value))
			}
		}
		add("source_labels", strings.Join(r.GetSourceLabels(), " "), len(r.GetSourceLabels()) > 0)
		add("separator", r.GetSeparator(), r.Separator != nil)
		add("regex", r.GetRegex(), r.Regex != nil)
		add("modulus", strconv.FormatUint(r.GetModulus(), 10), r.GetModulus() > 0)
		add("target_label", r.GetTargetLabel(), r.GetTargetLabel() != "")
		add("replacement", r.GetReplacement(), r.Replacement != nil)
		out = append(out, b.String())
	}
	return out
}
