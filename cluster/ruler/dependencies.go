package ruler

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

var expressions = parser.NewParser(parser.Options{EnableExperimentalFunctions: true})

// A selector is one of an expression's vector selectors.
type selector struct {
	matchers []*labels.Matcher
	// reach is the sum of the ranges and offsets that apply to it.
	reach time.Duration
	// offset is the least age of the samples that it reads.
	offset time.Duration
	// shift is the sum of its offsets, which may be negative. at is the timestamp in its @ modifier, or nil.
	shift   time.Duration
	at      *int64
	inRange bool
	inOr    bool
	// negated is true if a lack of its samples can only add results.
	negated bool
}

func selectorsOf(expr parser.Expr) (all []selector) {
	parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
		vector, ok := node.(*parser.VectorSelector)
		if !ok {
			return nil
		}
		s := selector{matchers: vector.LabelMatchers, reach: vector.OriginalOffset}
		offset := vector.OriginalOffset
		pinned := vector.Timestamp != nil || vector.StartOrEnd != 0
		for _, outer := range path {
			switch outer := outer.(type) {
			case *parser.MatrixSelector:
				s.reach += outer.Range
				s.inRange = true
			case *parser.SubqueryExpr:
				s.reach += outer.Range + outer.OriginalOffset
				offset += outer.OriginalOffset
				pinned = pinned || outer.Timestamp != nil || outer.StartOrEnd != 0
				if outer.Timestamp != nil && outer.StartOrEnd == 0 {
					s.at = outer.Timestamp
				}
			case *parser.BinaryExpr:
				s.inOr = s.inOr || outer.Op == parser.LOR
				s.negated = s.negated || (outer.Op == parser.LUNLESS && vector.PosRange.Start >= outer.RHS.PositionRange().Start)
			case *parser.Call:
				s.negated = s.negated || strings.HasPrefix(outer.Func.Name, "absent")
			}
		}
		if !pinned {
			s.offset = max(offset, 0)
		}
		if vector.Timestamp != nil && vector.StartOrEnd == 0 {
			s.at = vector.Timestamp
		}
		s.shift = offset
		if vector.Smoothed { // it interpolates towards the next sample
			s.shift -= time.Millisecond
		}
		all = append(all, s)
		return nil
	})
	return all
}

func parseSelectors(text string) []selector {
	expr, err := expressions.ParseExpr(text)
	if err != nil {
		return nil
	}
	return selectorsOf(expr)
}

// name returns the metric name that the selector requires, or "".
func (s selector) name() string {
	for _, m := range s.matchers {
		if m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual {
			return m.Value
		}
	}
	return ""
}

func (s selector) matchesName(name string) bool {
	return !slices.ContainsFunc(s.matchers, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel && !m.Matches(name) })
}

// dependencies describes which of a tenant's rules read the results of which recording rules.
type dependencies struct {
	files []*clusterpb.RuleFile
	// offset is the tenant's rules.query_offset.
	offset time.Duration
	// recordings holds the recording rules by their metric name.
	recordings map[string][]recording
	// alerted holds the recorded metrics that an alert reads, also through other rules.
	alerted map[string]bool
}

type recording struct {
	expr             string
	group            Key
	interval, offset time.Duration
	labels           labels.Labels // from the rule and its group
}

func (w *worker) dependencies() *dependencies {
	st := w.cfg.State()
	files := st.RuleFiles(w.key.Tenant)
	offset := st.RuleOptions(st.Tenant(w.key.Tenant)).QueryOffset
	w.tenant.mu.Lock()
	defer w.tenant.mu.Unlock()
	if d := w.tenant.dependencies; d != nil && slices.Equal(d.files, files) && d.offset == offset {
		return d
	}
	d := &dependencies{files: files, offset: offset, recordings: map[string][]recording{}, alerted: map[string]bool{}}
	var alerts []string
	for _, g := range w.Definitions(st, w.key.Tenant) {
		for _, r := range g.Spec.Rules {
			if r.Alert != "" {
				alerts = append(alerts, r.Expr)
			} else {
				d.recordings[r.Record] = append(d.recordings[r.Record], recording{r.Expr, g.Key, g.Interval(), g.QueryOffset(), rules.FromMaps(g.Spec.Labels, r.Labels)})
			}
		}
	}
	for _, expr := range alerts {
		d.walk(expr, d.alerted, func(selector) bool { return true })
	}
	w.tenant.dependencies = d
	return d
}

// isResult reports whether a series has the name and the fixed labels of a rule's or a group's results.
func (d *dependencies) isResult(series labels.Labels) bool {
	name := series.Get(model.MetricNameLabel)
	for _, r := range d.recordings[name] {
		agrees := true
		r.labels.Range(func(l labels.Label) { agrees = agrees && series.Get(l.Name) == l.Value })
		if agrees {
			return true
		}
	}
	return isStateMetric(name)
}

// writes reports whether the tenant's rules or groups write a metric.
func (d *dependencies) writes(name string) bool {
	return d.recordings[name] != nil || isStateMetric(name)
}

func isStateMetric(name string) bool {
	return slices.Contains([]string{alertsMetric, forStateMetric, CheckpointMetric, PartialCheckpointMetric}, name)
}

// walk visits the selectors of an expression. If visit returns true, it continues in the recording rules that the
// selector reads, and adds their names to seen.
func (d *dependencies) walk(expr string, seen map[string]bool, visit func(selector) bool) {
	for _, s := range parseSelectors(expr) {
		if !visit(s) {
			continue
		}
		names := []string{s.name()}
		if names[0] == "" {
			names = slices.Collect(maps.Keys(d.recordings))
		}
		for _, name := range names {
			if seen[name] || d.recordings[name] == nil || !s.matchesName(name) {
				continue
			}
			seen[name] = true
			for _, r := range d.recordings[name] {
				d.walk(r.expr, seen, visit)
			}
		}
	}
}

// inputsOf returns the selectors through which an expression needs senders' samples, and the time that such a sample
// may take to pass the recording rules in between and to fill the ranges of their results.
func (d *dependencies) inputsOf(expr string, own Key) (inputs []selector, delay time.Duration) {
	recorded := map[string]bool{}
	d.walk(expr, recorded, func(s selector) bool {
		name := s.name()
		if !s.negated && d.recordings[name] == nil && name != alertsMetric && name != forStateMetric {
			inputs = append(inputs, s)
		}
		if !s.negated && d.recordings[name] != nil {
			delay = max(delay, s.reach)
		}
		return !s.negated
	})
	groups := map[Key]bool{}
	for name := range recorded {
		slowest := slices.MaxFunc(d.recordings[name], func(a, b recording) int { return cmp.Compare(a.interval+a.offset, b.interval+b.offset) })
		if groups[slowest.group] {
			continue
		}
		groups[slowest.group] = true
		delay += slowest.interval
		if slowest.group != own {
			delay += slowest.offset
		}
	}
	return inputs, min(delay, lookback)
}

// withoutExceptions removes the outer conditions of an expression that a lack of samples cannot make false, such as
// "unless maintenance" and "and hour() < 18".
func (d *dependencies) withoutExceptions(expr parser.Expr) parser.Expr {
	switch outer := expr.(type) {
	case *parser.ParenExpr:
		return d.withoutExceptions(outer.Expr)
	case *parser.BinaryExpr:
		condition := selectorsOf(outer.RHS)
		mayDrain := func(s selector) bool { return s.reach > 0 || s.negated || d.recordings[s.name()] != nil }
		isException := outer.Op == parser.LUNLESS && !slices.ContainsFunc(condition, mayDrain)
		if isException || (outer.Op == parser.LAND && len(condition) == 0) {
			return d.withoutExceptions(outer.LHS)
		}
	}
	return expr
}
