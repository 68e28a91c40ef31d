package relabel

import (
	"fmt"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/proto/temporality"
)

// applyRules relabels a series, given a builder with its labels and an upper bound on their size in
// bytes. If a rule drops the series, it returns empty labels and the rule's number, starting at 1.
// Rules can multiply the size of labels, so a rule whose result could exceed the limit is not run,
// and the error identifies it. No rule can remove the label of OTLP deltas.
func applyRules(build *labels.Builder, size, limit int, rules []*relabel.Config) (ls labels.Labels, dropped int, err error) {
	if len(rules) == 0 {
		return build.Labels(), 0, nil
	}
	kind := build.Get(temporality.Label)
	for n, rule := range rules {
		before := size
		if size = sizeAfter(rule, before/2, before, len(rule.SourceLabels)*before); size > limit {
			// The cheap estimate exceeds the limit, so compute a tighter bound from the actual
			// labels.
			if size = measuredAfter(rule, build); size > limit {
				return labels.EmptyLabels(), 0, fmt.Errorf("rule %d could grow the labels to %d bytes, more than the limit of %d", n+1, size, limit)
			}
		}
		if !relabel.ProcessBuilder(build, rule) {
			return labels.EmptyLabels(), n + 1, nil
		}
	}
	if kind == temporality.Delta && build.Get(model.MetricNameLabel) != "" {
		build.Set(temporality.Label, temporality.Delta)
	}
	return build.Labels(), 0, nil
}

// measuredAfter returns an upper bound for the size of a series' labels after a rule is applied,
// based on the actual labels in the builder.
func measuredAfter(rule *relabel.Config, build *labels.Builder) int {
	count, all, source := 0, 0, 0
	build.Range(func(l labels.Label) {
		count++
		all += len(l.Name) + len(l.Value)
	})
	for _, name := range rule.SourceLabels {
		source += len(build.Get(string(name)))
	}
	return sizeAfter(rule, count, all, source)
}

// sizeAfter returns an upper bound for the size of the labels after a rule is applied. Its
// arguments are upper bounds before the rule: the number of labels, their total size, and the size
// of the rule's source values.
func sizeAfter(rule *relabel.Config, count, all, source int) int {
	source += len(rule.SourceLabels) * len(rule.Separator)
	text := len(rule.TargetLabel) + len(rule.Replacement)
	switch rule.Action {
	case relabel.Replace:
		return all + text + source*(strings.Count(rule.TargetLabel, "$")+strings.Count(rule.Replacement, "$"))
	case relabel.LabelMap:
		return all + all + count*text + all*strings.Count(rule.Replacement, "$")
	case relabel.Lowercase, relabel.Uppercase:
		return all + text + 3*source // changing case can lengthen a letter's UTF-8 encoding
	case relabel.HashMod:
		return all + text + len("18446744073709551615")
	default:
		return all
	}
}
