package seriesretention

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/otlptranslator"
	"github.com/prometheus/prometheus/model/relabel"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// scopePrefix begins the labels that otlp.promote_scope_metadata adds.
const scopePrefix = "otel_scope_"

// Labelling holds all settings that decide the labels of a tenant's series.
type Labelling struct {
	tenant         string
	promoted       []string
	promotesScopes bool
	splitLabel     string
	keepsSplit     bool
	relabel        *clusterpb.RelabelRules
	replicaLabel   string // "" without ha
	ignored        []string
}

// LabellingOf returns the labelling of a tenant in a state.
func LabellingOf(st *state.State, t *clusterpb.Tenant) Labelling {
	settings, config := st.Settings(), st.TenantConfig(t)
	l := Labelling{
		tenant: t.GetId(), promoted: config.PromotedAttributes, promotesScopes: config.PromoteScopes, relabel: config.Relabel,
		splitLabel: settings.GetSplitTenantLabel(), keepsSplit: settings.GetKeepSplitLabel(), ignored: settings.GetIgnoredExternalLabels().GetNames(),
	}
	if ha := sendergroup.Resolve(t.GetSpec().GetHa(), settings.GetTenantDefaults().GetHa()); ha != nil {
		l.replicaLabel = ha.ReplicaLabel
	}
	return l
}

// ChangedFields returns the names of the settings and tenant fields that differ in next.
func (l Labelling) ChangedFields(next Labelling) (fields []string) {
	check := func(field string, same bool) {
		if !same {
			fields = append(fields, field)
		}
	}
	check("otlp", slices.Equal(l.promoted, next.promoted) && l.promotesScopes == next.promotesScopes)
	check("split_tenant_label", l.splitLabel == next.splitLabel)
	check("keep_split_label", l.keepsSplit == next.keepsSplit)
	check("relabel", proto.Equal(l.relabel, next.relabel))
	check("ha", l.replicaLabel == next.replicaLabel)
	check("ignored_external_labels", slices.Equal(l.ignored, next.ignored))
	return fields
}

// An edit is a step of a Labelling that sets or removes one label.
type edit struct {
	// id is equal for edits that have the same effect on the same written series.
	id uint64
	// from is the only value that the edit replaces, if it is known.
	from, to labelValue
	// always is true if the edit applies to every series.
	always bool
}

// edits maps a label to its edits in order. Only the first can apply to every series, because it overrides all earlier edits.
type edits map[string][]edit

func (all edits) add(label, id string, e edit) {
	e.id = xxhash.Sum64String(id)
	if e.always {
		all[label] = nil
	}
	all[label] = append(all[label], e)
}

// editsOf returns the edits of at least the named labels.
func (l Labelling) editsOf(names []string) edits {
	rules, _ := state.CompileRelabel(l.relabel.GetRules()) // the rules have been checked
	names = append(slices.Clone(names), l.splitLabel)
	for _, r := range rules {
		for _, source := range r.SourceLabels {
			names = append(names, string(source))
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	all := edits{}
	for _, name := range names {
		if l.promotes(name) {
			all.add(name, "otlp", edit{from: absent})
		}
	}
	if l.splitLabel != "" {
		value := absent
		if l.keepsSplit {
			value.text = l.tenant
		}
		all.add(l.splitLabel, "split "+value.text, edit{to: value, always: true})
	}
	for _, r := range rules {
		all.addRule(r, names)
	}
	all.add(l.replicaLabel, "ha", edit{to: absent})
	for _, name := range l.ignored {
		all.add(name, "ignored", edit{to: absent})
	}
	return all
}

// promotes reports whether an OTLP resource attribute or scope becomes the label.
func (l Labelling) promotes(label string) bool {
	namer := otlptranslator.LabelNamer{PreserveMultipleUnderscores: true}
	return (l.promotesScopes && strings.HasPrefix(label, scopePrefix)) || slices.ContainsFunc(l.promoted, func(attribute string) bool {
		name, _ := namer.Build(attribute) // an invalid attribute becomes no label
		return name == label || attribute == label
	})
}

// addRule adds the edits that a relabeling rule makes to the named labels.
func (all edits) addRule(r *relabel.Config, names []string) {
	var inputs []edit
	for _, name := range names {
		if slices.Contains(r.SourceLabels, model.LabelName(name)) || (r.Action == relabel.LabelMap && r.Regex.MatchString(name)) {
			inputs = append(inputs, all[name]...)
		}
	}
	id := fmt.Sprintf("%s %q %q %q %d %q %q %v", r.Action, r.SourceLabels, r.Separator, r.Regex.String(), r.Modulus, r.TargetLabel, r.Replacement, inputs)
	for _, name := range names {
		switch r.Action {
		case relabel.Keep, relabel.Drop, relabel.KeepEqual, relabel.DropEqual:
		case relabel.LabelDrop, relabel.LabelKeep:
			if r.Regex.MatchString(name) == (r.Action == relabel.LabelDrop) {
				all.add(name, "removed", edit{to: absent, always: true})
			}
		case relabel.LabelMap:
			if mayExpandTo(r.Replacement, name) {
				all.add(name, id, edit{})
			}
		default:
			if mayExpandTo(r.TargetLabel, name) {
				all.add(name, id, assignment(r, name))
			}
		}
	}
}

// assignment returns the edit of a rule that has a target_label.
func assignment(r *relabel.Config, label string) (e edit) {
	if r.Action != relabel.Replace {
		return edit{always: true}
	}
	pattern := r.Regex.String()
	matchesAll := pattern == "(.*)" || pattern == ".*" || (len(r.SourceLabels) == 0 && r.Regex.MatchString(""))
	e.always = matchesAll && r.TargetLabel == label
	e.to = labelValue{r.Replacement, !strings.Contains(r.Replacement, "$")}
	if slices.Equal(r.SourceLabels, model.LabelNames{model.LabelName(label)}) && regexp.QuoteMeta(pattern) == pattern {
		e.from = labelValue{pattern, true}
	}
	return e
}

// mayExpandTo reports whether a template for a label name, such as k8s_$1, may yield the label. It assumes that no
// capture group yields the label of the metric name.
func mayExpandTo(template, label string) bool {
	prefix, _, hasGroup := strings.Cut(template, "$")
	return template == label || (hasGroup && label != model.MetricNameLabel && strings.HasPrefix(label, prefix))
}
