package alerttest

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/docs"
)

// loadRules returns the shipped rules without their annotations, and how far back they read each metric.
// A text that is not nil replaces them.
func loadRules(text []byte, factor float64) (all []rules.Rule, ranges map[string]time.Duration, err error) {
	if text == nil {
		text, err = docs.Files.ReadFile("monitoring/rules.yml")
	}
	if err != nil {
		return nil, nil, err
	}
	p, log, none := parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler), labels.EmptyLabels()
	file, errs := rulefmt.Parse(text, false, model.UTF8Validation, p, log)
	if len(errs) > 0 {
		return nil, nil, errors.Join(errs...)
	}
	ranges = map[string]time.Duration{}
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			expr, err := p.ParseExpr(r.Expr)
			if err != nil {
				return nil, nil, err
			}
			scaleRanges(expr, factor, 0, ranges)
			if _, ok := ranges[""]; ok {
				return nil, nil, fmt.Errorf("%s has a selector without a metric name", r.Expr)
			}
			added := rules.FromMaps(group.Labels, r.Labels)
			if r.Record != "" {
				all = append(all, rules.NewRecordingRule(r.Record, expr, added))
				continue
			}
			hold, keep := scale(time.Duration(r.For), factor), scale(time.Duration(r.KeepFiringFor), factor)
			all = append(all, rules.NewAlertingRule(r.Alert, expr, hold, keep, added, none, none, "", true, log))
		}
	}
	return all, ranges, nil
}

func scale(d time.Duration, factor float64) time.Duration {
	return time.Duration(float64(d) * factor).Round(time.Millisecond)
}

// scaleRanges scales the durations in an expression, and records how far back it reads each metric. The enclosing
// expressions read as far back as outer.
func scaleRanges(node parser.Node, factor float64, outer time.Duration, ranges map[string]time.Duration) {
	switch n := node.(type) {
	case *parser.SubqueryExpr:
		n.Range, n.Step, n.OriginalOffset = scale(n.Range, factor), scale(n.Step, factor), scale(n.OriginalOffset, factor)
		outer += n.Range + n.OriginalOffset
	case *parser.MatrixSelector:
		n.Range = scale(n.Range, factor)
		outer += n.Range
	case *parser.VectorSelector:
		n.OriginalOffset = scale(n.OriginalOffset, factor)
		ranges[n.Name] = max(ranges[n.Name], outer+n.OriginalOffset)
	}
	for child := range parser.ChildrenIter(node) {
		scaleRanges(child, factor, outer, ranges)
	}
}
