package admin

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// rulesObject is the API representation of a tenant's options for rules. An omitted field uses the default,
// and an empty value overrides the default.
type rulesObject struct {
	Alertmanager   *string           `json:"alertmanager,omitempty"`
	ExternalLabels map[string]string `json:"external_labels,omitzero"`
	ExternalURL    *string           `json:"external_url,omitempty"`
	GeneratorURL   *string           `json:"generator_url,omitempty"`
	SelfService    *bool             `json:"self_service,omitempty"`
	MaxSampleWait  *duration         `json:"max_sample_wait,omitempty"`
	QueryOffset    *duration         `json:"query_offset,omitempty"`
	Also           []string          `json:"also,omitempty"`
}

func rulesOf(o *clusterpb.RuleOptions) *rulesObject {
	if o == nil {
		return nil
	}
	out := &rulesObject{Alertmanager: o.Alertmanager, ExternalURL: o.ExternalUrl, GeneratorURL: o.GeneratorUrl, SelfService: o.SelfService}
	out.MaxSampleWait = durationOrNil(o.MaxSampleWaitMs)
	out.QueryOffset = durationOrNil(o.QueryOffsetMs)
	out.Also = o.GetAlso()
	if o.GetExternalLabels() != nil {
		out.ExternalLabels = map[string]string{}
		for _, l := range o.GetExternalLabels().GetLabels() {
			out.ExternalLabels[l.GetName()] = l.GetValue()
		}
	}
	return out
}

// options converts the object to its protobuf form. It returns nil if no field is set.
func (o *rulesObject) options(prefix string) (*clusterpb.RuleOptions, error) {
	if o == nil {
		return nil, nil
	}
	wait, err := o.MaxSampleWait.milliseconds(prefix + "max_sample_wait")
	if err != nil {
		return nil, err
	}
	out := &clusterpb.RuleOptions{Alertmanager: o.Alertmanager, ExternalUrl: o.ExternalURL, GeneratorUrl: o.GeneratorURL, SelfService: o.SelfService}
	out.MaxSampleWaitMs = wait
	out.Also = slices.Compact(slices.Sorted(slices.Values(o.Also)))
	if out.QueryOffsetMs, err = o.QueryOffset.milliseconds(prefix + "query_offset"); err != nil {
		return nil, err
	}
	if o.ExternalLabels != nil {
		out.ExternalLabels = externalLabels(o.ExternalLabels)
	}
	if out.SizeVT() == 0 {
		return nil, nil
	}
	return out, nil
}

func externalLabels(values map[string]string) *clusterpb.ExternalLabels {
	out := &clusterpb.ExternalLabels{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		out.Labels = append(out.Labels, &clusterpb.ExternalLabel{Name: name, Value: values[name]})
	}
	return out
}
