package admin

import (
	"bytes"
	"encoding/json"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// effectiveDefaults returns the values that apply to the fields that a tenant does not set. They
// come from the tenant_defaults setting or, failing that, from the built-in defaults.
func effectiveDefaults(st *state.State, t *clusterpb.Tenant) (map[string]any, error) {
	all, err := jsonObject(specOf(effectiveSpec(st, t)))
	if err != nil {
		return nil, err
	}
	own, err := jsonObject(specOf(t.GetSpec()))
	removeFields(all, own)
	return all, err
}

// EffectiveLimits returns a tenant's limits with all defaults filled in.
func EffectiveLimits(st *state.State, t *clusterpb.Tenant) *clusterpb.Limits {
	return effectiveSpec(st, t).GetLimits()
}

// effectiveSpec returns a tenant's settings with all defaults filled in.
func effectiveSpec(st *state.State, t *clusterpb.Tenant) *clusterpb.TenantSpec {
	c := st.TenantConfig(t)
	l, r := &c.Limits, st.RuleOptions(t)
	spec := &clusterpb.TenantSpec{
		RetentionMs: &c.Retention, BucketRetentionMs: &c.BucketRetention, OutOfOrderWindowMs: &c.OutOfOrderWindow, FutureWindowMs: &c.FutureWindow,
		StartTimestamps: clusterpb.StartTimestamps_START_IGNORE.Enum(), Relabel: c.Relabel, Shards: &c.Shards, Durability: &c.Durability,
		Query: &clusterpb.QueryOptions{ExperimentalFunctions: &c.ExperimentalFunctions},
		Ha:    &clusterpb.HAOptions{Enabled: new(false)},
		Otlp:  &clusterpb.OTLPOptions{PromoteResourceAttributes: c.PromotedAttributes, PromoteScopeMetadata: &c.PromoteScopes},
		Limits: &clusterpb.Limits{
			ActiveSeries: &l.ActiveSeries, NewSeriesPerSecond: &l.NewSeriesPerSecond, SamplesPerSecond: &l.SamplesPerSecond, BurstSamples: &l.BurstSamples,
			RequestBytes: &l.RequestBytes, SeriesPerRequest: &l.SeriesPerRequest, SamplesPerRequest: &l.SamplesPerRequest,
			LabelNamesPerSeries: &l.LabelNamesPerSeries, LabelNameLength: &l.LabelNameLength, LabelValueLength: &l.LabelValueLength, Exemplars: &l.Exemplars,
			Rules: &l.Rules,
		},
		Rules: &clusterpb.RuleOptions{
			Alertmanager: &r.Alertmanager, ExternalLabels: externalLabels(r.ExternalLabels), ExternalUrl: &r.ExternalURL,
			GeneratorUrl: &r.GeneratorURL, SelfService: &r.SelfService, MaxSampleWaitMs: new(r.MaxSampleWait.Milliseconds()),
			QueryOffsetMs: new(r.QueryOffset.Milliseconds()),
		},
	}
	spec.SeriesPerMetric = l.SeriesPerMetric
	if c.ZeroSamples {
		spec.StartTimestamps = clusterpb.StartTimestamps_START_ZERO_SAMPLES.Enum()
	}
	if o := sendergroup.Resolve(t.GetSpec().GetHa(), st.Settings().GetTenantDefaults().GetHa()); o != nil {
		spec.Ha = &clusterpb.HAOptions{
			ReplicaLabel: &o.ReplicaLabel, ClusterLabels: o.ClusterLabels, FailoverMs: new(o.Failover.Milliseconds()), MaxGroups: new(int64(o.MaxGroups)),
		}
	}
	return spec
}

func jsonObject(v any) (fields map[string]any, err error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&fields)
	return fields, err
}

// removeFields deletes from the first JSON object every field that the second has, along with any
// nested objects that become empty.
func removeFields(from, set map[string]any) {
	for name, value := range set {
		inner, _ := from[name].(map[string]any)
		if fields, isObject := value.(map[string]any); isObject {
			removeFields(inner, fields)
		}
		if len(inner) == 0 {
			delete(from, name)
		}
	}
}
