package rules

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

var (
	labelReference = regexp.MustCompile(`(?:\$labels|\.Labels)\.(\w+)`)
	vmBuckets      = regexp.MustCompile(`\bvmrange\b`)
)

// VmalertWarnings names the fields of vmalert in valid files, and the rules that have other results than in vmalert.
func VmalertWarnings(files []*clusterpb.RuleFile) []string {
	var all findings
	for _, f := range files {
		file, _ := rulefile.Parse(f.GetText()) // the file has been checked
		var ownLabels, buckets []string
		for _, g := range file.Groups {
			for _, r := range g.Rules {
				name := state.Quote(cmp.Or(r.Alert, r.Record))
				if readsOwnLabel(r, g.Labels) {
					ownLabels = append(ownLabels, name)
				}
				if vmBuckets.MatchString(r.Expr) && strings.Contains(r.Expr, "histogram_") {
					buckets = append(buckets, name)
				}
			}
		}
		namespace := f.GetNamespace()
		all.add(namespace, file.IgnoredFields, "these fields of vmalert are ignored, and change no result", "")
		all.add(namespace, ownLabels, "unlike in vmalert, $labels has only the labels of the expression's result, but these alerts read a label that the rule sets",
			"write the value in place")
		all.add(namespace, buckets, "PromQL's histogram functions return nothing for buckets with vmrange, which these rules read", "expose the histogram with the label le")
	}
	return all.texts()
}

// readsOwnLabel reports whether an annotation reads a label that the rule sets to a constant, and that its expression
// does not name.
func readsOwnLabel(r rulefmt.Rule, groupLabels map[string]string) bool {
	for _, m := range labelReference.FindAllStringSubmatch(strings.Join(slices.Collect(maps.Values(r.Annotations)), "\n"), -1) {
		name := m[1]
		value := cmp.Or(r.Labels[name], groupLabels[name])
		isOwn := name == labels.AlertName || name == "alertgroup" || value != "" && !strings.Contains(value, "{{")
		if isOwn && !strings.Contains(r.Expr, name) && !strings.Contains(r.Expr, "ALERTS") {
			return true
		}
	}
	return false
}
