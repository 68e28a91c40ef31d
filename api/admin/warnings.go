package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// FieldWarnings is the part of a response that describes the fields that have no effect, or probably
// not the intended effect.
type FieldWarnings struct {
	Warnings []string `json:"warnings,omitempty"`
}

// TakeWarnings removes the warnings from the response and returns them.
func (f *FieldWarnings) TakeWarnings() (taken []string) {
	taken, f.Warnings = f.Warnings, nil
	return taken
}

// warnings collects the fields of a valid request that have no effect, or probably not the intended
// effect. Every client sets tenants and settings through the admin API, so the rules are only here.
type warnings struct {
	subject string // prefix of a field's path in messages: "tenant a: " or "tenant_defaults."
	lines   []string
}

func (w *warnings) addf(format string, args ...any) {
	w.lines = append(w.lines, w.subject+fmt.Sprintf(format, args...))
}

func (w *warnings) add(texts []string) {
	for _, text := range texts {
		w.addf("%s", text)
	}
}

// tenantWarnings returns the warnings for a PUT of a tenant that leads to the state next.
func (a *api) tenantWarnings(next *state.State, id string, o Tenant) []string {
	w, t := warnings{subject: "tenant " + id + ": "}, next.Tenant(id)
	config := next.TenantConfig(t)
	a.checkSpec(&w, o.specObject, config)
	for i, entry := range o.SeriesRetention {
		w.checkDuration(state.RetentionEntryField(i)+".keep", entry.Keep, usertext.Long)
	}
	if o.Rules != nil && o.Rules.QueryOffset != nil {
		w.add(rules.LookbackWarnings(next.RuleFiles(id), next.RuleOptions(t).QueryOffset))
	}
	if o.Rules != nil && o.Rules.Alertmanager != nil {
		a.checkAlertmanager(&w, next, id)
	}
	if h := o.HA; h != nil && h.Enabled != nil && !*h.Enabled && (h.ReplicaLabel != nil || h.ClusterLabels != nil || h.Failover != nil || h.MaxGroups != nil) {
		w.addf("the other ha fields have no effect while ha.enabled is false; `muster tenant set %s --ha` enables deduplication", id)
	}
	ring := next.RingByID(t.GetRoute().GetRing())
	if ring == nil {
		return append(w.lines, RingWarning(id, o.Ring, "")...)
	}
	if slots := ring.Table.Slots(); o.Shards != nil && config.Shards > int64(slots) {
		w.addf("shards %d has the effect of %d, the number of slots in ring %s", config.Shards, slots, ring.Spec.GetName())
	}
	return append(w.lines, RingWarning(id, o.Ring, ring.Spec.GetName())...)
}

// deferredShardsWarning returns a warning if a tenant, or any tenant if id is "", is waiting for the shards
// in its settings.
func deferredShardsWarning(st *state.State, id string) []string {
	var ids []string
	add := func(t *clusterpb.Tenant) bool {
		if _, deferred := st.DeferredShardsOf(t); deferred {
			ids = append(ids, t.GetId())
		}
		return true
	}
	add(st.Tenant(id))
	if id == "" {
		st.WalkTenants("", add)
	}
	if len(ids) == 0 {
		return nil
	}
	return []string{"the change of shards is deferred for " + state.ShortList(ids) + " until the new slots have a quorum; `muster cluster status` shows the nodes that are down"}
}

// RingWarning returns a warning if the definition of a tenant names a ring other than the ring that
// stores the tenant.
func RingWarning(id, named, actual string) []string {
	if named == "" || named == actual {
		return nil
	}
	return []string{fmt.Sprintf("tenant %s: ring %q is ignored, because rings claim their tenants: its ring is %s; `muster tenant set %s --ring RING` moves it",
		id, shorten(named), cmp.Or(actual, "none"), id)}
}

// settingsWarnings returns the warnings for a PUT of the settings that leads from st to next.
func (a *api) settingsWarnings(st, next *state.State, o settingsObject) []string {
	var w warnings
	s := next.Settings()
	auth := tenantAuths[s.GetTenantAuth()]
	if s.GetTenantCertificateField() != "" && auth != "certificate" {
		w.addf("tenant_certificate_field has no effect with tenant_auth=%s; it needs tenant_auth=certificate", auth)
	}
	if s.GetDefaultTenant() != st.Settings().GetDefaultTenant() && auth != "header" { // always has a value, so only a change is a request
		w.addf("default_tenant has no effect on requests with tenant_auth=%s; it needs tenant_auth=header", auth)
	}
	if s.GetKeepSplitLabel() && s.GetSplitTenantLabel() == "" && !st.Settings().GetKeepSplitLabel() {
		w.addf("keep_split_label has no effect without split_tenant_label")
	}
	if o.TenantLabel != nil && *o.TenantLabel == "" || o.ReplicaLabel != nil && *o.ReplicaLabel == "" {
		w.addf("an empty tenant_label or replica_label is ignored: both are fixed when the cluster is created")
	}
	w.checkNetworks(trustedNetworksOf(st), trustedNetworksOf(next), auth)
	w.checkDuration("dead_after", o.DeadAfter, usertext.Short)
	w.checkDuration("deletion_delay", o.DeletionDelay, usertext.AnyLength)
	w.checkDuration("query_timeout", o.QueryTimeout, usertext.Short)
	if o.TenantDefaults != nil {
		w.subject = "tenant_defaults."
		a.checkSpec(&w, *o.TenantDefaults, next.TenantConfig(nil))
	}
	return append(w.lines, defaultSelfServiceWarnings(st, next)...)
}

// senderWarnings names the tenants whose current senders the settings of next would refuse, and the series that they
// would store differently.
func (a *api) senderWarnings(ctx context.Context, st, next *state.State) []string {
	all := keptLabelWarning(st.Settings(), next.Settings())
	if a.cfg.SenderWarnings == nil {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	return append(a.cfg.SenderWarnings(ctx, st, next), all...)
}

// loweredLimitWarnings names the limits that next lowers below the usage of a tenant, or of any tenant if id is "".
func (a *api) loweredLimitWarnings(ctx context.Context, st, next *state.State, id string) []string {
	if a.cfg.LoweredLimits == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	return a.cfg.LoweredLimits(ctx, st, next, id)
}

// keptLabelWarning returns a warning if keep_split_label changes while series are being split.
func keptLabelWarning(was, is *clusterpb.Settings) []string {
	label := is.GetSplitTenantLabel()
	if label == "" || label != was.GetSplitTenantLabel() || is.GetKeepSplitLabel() == was.GetKeepSplitLabel() {
		return nil
	}
	change := "lose"
	if is.GetKeepSplitLabel() {
		change = "gain"
	}
	return []string{fmt.Sprintf("with this change of keep_split_label, the tenants' series %s the label %s and begin anew: stored samples stay in the old series, "+
		"sums count both for five minutes, alerts start again, and both count towards active_series until the old series are inactive", change, label)}
}

// restoreWarnings returns the warnings for the objects that a restore takes from a snapshot.
func (a *api) restoreWarnings(snapshot *state.State, changes []state.ObjectDifference) []string {
	var w warnings
	for _, c := range changes {
		switch t := snapshot.Tenant(c.Name); {
		case c.Kind == "settings":
			w.subject = "tenant_defaults."
			a.checkSpec(&w, specOf(snapshot.Settings().GetTenantDefaults()), snapshot.TenantConfig(nil))
		case c.Kind == "tenant" && t != nil:
			w.subject = "tenant " + c.Name + ": "
			a.checkSpec(&w, specOf(t.GetSpec()), snapshot.TenantConfig(t))
		}
	}
	return w.lines
}

// checkSpec checks the fields that a tenant and tenant_defaults share. The config argument holds
// the effective values after the change.
func (a *api) checkSpec(w *warnings, o specObject, config state.TenantConfig) {
	w.checkDuration("retention", o.Retention, usertext.Long)
	w.checkDuration("bucket_retention", o.BucketRetention, usertext.Long)
	w.checkDuration("out_of_order_window", o.OutOfOrderWindow, usertext.AnyLength)
	w.checkDuration("future_window", o.FutureWindow, usertext.Short)
	if o.Rules != nil {
		w.checkDuration("rules.max_sample_wait", o.Rules.MaxSampleWait, usertext.Short)
		w.checkDuration("rules.query_offset", o.Rules.QueryOffset, usertext.Short)
	}
	if o.BucketRetention != nil && clusterstatus.LacksBucket(a.node.Health()) {
		kept := ""
		if config.ConfiguredRetention > 0 {
			kept = fmt.Sprintf(", so samples are deleted after the retention of %s; raise retention, or", durationOf(config.ConfiguredRetention))
		}
		w.addf("bucket_retention has no effect: no node has a bucket%s start the nodes with --objstore.config-file", cmp.Or(kept, ";"))
	}
	if ms, _ := o.OutOfOrderWindow.milliseconds(""); ms != nil && *ms < MinOutOfOrderWindow {
		w.addf("out_of_order_window %s has the effect of the minimum, %s", durationOf(*ms), durationOf(MinOutOfOrderWindow))
	}
	if o.Limits.GetBurstSamples() > 0 && config.Limits.SamplesPerSecond == 0 {
		w.addf("limits.burst_samples has no effect without limits.samples_per_second")
	}
	if most := a.cfg.MaxRequestBytes; most > 0 && o.Limits.GetRequestBytes() > most {
		w.addf("limits.request_bytes has no effect above --max-request-bytes, which is %d on %s", most, a.cfg.Name)
	}
	if o.HA != nil {
		w.checkDuration("ha.failover", o.HA.Failover, usertext.Short)
		w.checkNames("ha.cluster_labels", o.HA.ClusterLabels)
	}
	if o.OTLP != nil && o.OTLP.Promote != nil {
		w.checkNames("otlp.promote_resource_attributes", *o.OTLP.Promote)
	}
	if o.Relabel != nil {
		for i, rule := range *o.Relabel {
			if unused := unusedRuleFields(rule); len(unused) > 0 {
				w.addf("relabel[%d]: the action %s ignores %s", i, ruleAction(rule), strings.Join(unused, " and "))
			}
		}
	}
}

// checkDuration points out a duration in which the unit m was probably meant as months.
func (w *warnings) checkDuration(field string, text *duration, scale usertext.Scale) {
	if text == nil {
		return
	}
	if err := usertext.CheckDuration(string(*text), scale); err != nil {
		w.addf("%s %v", field, err)
	}
}

// checkNames points out the word default in a list of names, because users expect it to reset the
// field or to stand for the default names.
func (w *warnings) checkNames(field string, names []string) {
	if slices.Contains(names, "default") {
		w.addf(`%s contains "default" as a name; the word resets the field only in place of the whole list`, field)
	}
}

func ruleAction(r *clusterpb.RelabelRule) string {
	return cmp.Or(strings.ToLower(r.GetAction()), "replace")
}

// unusedRuleFields returns the fields of a relabel rule that differ from Prometheus' defaults but
// that the rule's action does not read.
func unusedRuleFields(r *clusterpb.RelabelRule) (unused []string) {
	if r == nil {
		return nil
	}
	check := func(field string, isSet bool, ignoredBy ...string) {
		if isSet && slices.Contains(ignoredBy, ruleAction(r)) {
			unused = append(unused, field)
		}
	}
	// Prometheus refuses the unused fields of the other actions.
	check("source_labels", len(r.GetSourceLabels()) > 0, "labelmap")
	check("separator", r.Separator != nil && r.GetSeparator() != ";", "labelmap")
	check("regex", r.Regex != nil && r.GetRegex() != "(.*)", "hashmod", "lowercase", "uppercase")
	check("modulus", r.GetModulus() != 0, "replace", "keep", "drop", "labelmap", "lowercase", "uppercase")
	check("target_label", r.GetTargetLabel() != "", "keep", "drop", "labelmap")
	check("replacement", r.Replacement != nil && r.GetReplacement() != "$1", "keep", "drop", "hashmod")
	return unused
}
