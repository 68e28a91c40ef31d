package estimate

import (
	"regexp"
	"strings"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// To count the groups of an enclosing aggregation exactly, the memory estimate may evaluate a
// label_replace or label_join call itself, but only within these limits.
const (
	maxRepeatedBytes    = 1024 // maximum length of the new label value and of the regular expression
	maxRepeatedBranches = 100
)

// relabelling returns the memory estimate for label_replace and label_join, which modify their
// input in place.
func (m *Meter) relabelling(e *parser.Call, w window) estimate {
	in, name, target := m.compile(e.Args[0], w), e.Func.Name, textOf(e.Args[1])
	// The new label value consists of a fixed number of bytes plus some number of copies of each
	// source label's value.
	fixed, sources := float64(len(textOf(e.Args[2]))), map[string]float64{}
	var pattern budget.Pattern
	m.keepsSeries = true
	if name == "label_join" {
		fixed *= float64(max(len(e.Args)-4, 0))
		for _, arg := range e.Args[3:] {
			sources[textOf(arg)]++
		}
	} else {
		sources[textOf(e.Args[3])] = float64(strings.Count(textOf(e.Args[2]), "$"))
		var err error
		if pattern, err = m.patterns.Add(textOf(e.Args[4])); err != nil {
			m.err = err
		}
	}
	// To track submatches, each thread of the regexp matcher keeps its own copy of all capture
	// positions.
	matcher, arguments := 32*float64(pattern.Branches)*float64(pattern.Captures), float64(len(e.Args))
	// The memory estimate can evaluate the call on the selected series only if their labels reach
	// the call unchanged. Functions drop the metric name, so calls that read or set it are
	// excluded.
	_, computed := m.labelSources(e.Args[0])
	_, readsName := sources[model.MetricNameLabel]
	repeatable := !computed && !readsName && target != model.MetricNameLabel && pattern.Branches <= maxRepeatedBranches &&
		len(textOf(e.Args[len(e.Args)-1])) <= maxRepeatedBytes
	relabel, relabelled := relabeller(e), map[*grouping]*grouping{}
	return func() shape {
		s := in()
		value, read := each(s.series, fixed), 0.0
		for source, times := range sources {
			v := s.valueOf(source)
			value, read = value.plus(v.times(times)), read+v.sum+s.series
		}
		m.limitWork(name, read*float64(pattern.Branches)*(1+float64(pattern.Captures)/16)+10*s.series*arguments)
		if name == "label_replace" && sources[target] == 0 { // series that do not match the regular expression keep their old label value
			old := s.valueOf(target)
			value = value.union(old)
		}
		out := s.withLabel(target, value)
		// An aggregation allocates points for all steps for each group. For short-lived series,
		// assuming one group per series would greatly overestimate the memory, so count the groups
		// exactly.
		if repeatable && m.err == nil && value.max <= maxRepeatedBytes && (m.forecasting || s.series*w.steps > 4*s.points) {
			out.group = func(g *grouping) groups {
				if !g.uses(target) {
					return s.groupsOf(g)
				}
				if relabelled[g] == nil {
					relabelled[g] = &grouping{names: g.names, without: g.without, count: g.count, relabel: relabel}
				}
				return s.groupsOf(relabelled[g])
			}
		}
		out.held += out.labels.sum - s.labels.sum
		out.peak = max(s.peak, out.held+s.labels.sum+s.series*inputSeriesCost+3*value.max+matcher)
		return out
	}
}

// relabeller returns a function that applies a label_replace or label_join call to the labels of
// one series.
func relabeller(e *parser.Call) func(labels.Labels) labels.Labels {
	texts, builder := make([]string, len(e.Args)), labels.NewBuilder(labels.EmptyLabels())
	for i, arg := range e.Args {
		texts[i] = textOf(arg)
	}
	set := func(ls labels.Labels, value string) labels.Labels {
		builder.Reset(ls)
		return builder.Set(texts[1], value).Labels()
	}
	if e.Func.Name == "label_join" {
		return func(ls labels.Labels) labels.Labels {
			values := make([]string, len(texts)-3)
			for i, name := range texts[3:] {
				values[i] = ls.Get(name)
			}
			return set(ls, strings.Join(values, texts[2]))
		}
	}
	compile := sync.OnceValues(func() (*regexp.Regexp, error) { return regexp.Compile("^(?s:" + texts[4] + ")$") })
	return func(ls labels.Labels) labels.Labels {
		re, err := compile()
		if err != nil { // the engine reports the invalid regular expression
			return ls
		}
		source := ls.Get(texts[3])
		if match := re.FindStringSubmatchIndex(source); match != nil {
			return set(ls, string(re.ExpandString(nil, texts[2], source, match)))
		}
		return ls
	}
}
