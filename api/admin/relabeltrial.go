package admin

import (
	"fmt"
	"net/http"
	"regexp/syntax"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// maxTrialSeries limits the number of series in a request to preview relabelling rules, and
	// maxTrialText limits the bytes per series.
	maxTrialSeries = 100
	maxTrialText   = 16 << 10
	// maxTrialSteps limits the size of a regular expression in a request to preview relabelling
	// rules, and thus its matching cost per input character.
	maxTrialSteps = 4000
)

// RelabelTrial is a request to preview the effect of relabelling rules on series.
type RelabelTrial struct {
	Rules  []*relabel.Config // rules to try; nil selects the tenant's own rules
	Series []labels.Labels
	Texts  []string // series as written in the request
}

// RelabelResults is the response to a request to preview relabelling rules.
type RelabelResults struct {
	Results []RelabelResult `json:"results"`
}

// RelabelResult is the result of relabelling one series.
type RelabelResult struct {
	Series  string `json:"series"`
	Result  string `json:"result"` // relabelled series; empty if it was dropped
	Dropped bool   `json:"dropped"`
	Rule    int    `json:"rule"` // 1-based number of the rule that dropped the series, or 0
}

// ReadRelabelTrial parses and validates the body of a request to preview relabelling rules.
func ReadRelabelTrial(r *http.Request) (t RelabelTrial, err error) {
	var o struct {
		Rules  *[]*clusterpb.RelabelRule `json:"rules"`
		Series []string                  `json:"series"`
	}
	if err := decode(r, &o); err != nil {
		return t, err
	}
	if o.Rules != nil {
		if no := state.CheckRelabel("", &clusterpb.RelabelRules{Rules: *o.Rules}); no != nil {
			return t, bad("rules", "%s", no.GetMessage())
		}
		for i, rule := range *o.Rules {
			if n := stepsOf(rule.GetRegex()); n > maxTrialSteps {
				field := fmt.Sprintf("rules[%d].regex", i)
				return t, bad(field, "%s has %d characters after expanding repetitions: want at most %d", field, n, maxTrialSteps)
			}
		}
		rules, err := relabelRules("rules", o.Rules)
		if err != nil {
			return t, err
		}
		if t.Rules, err = state.CompileRelabel(rules.GetRules()); err != nil {
			return t, err
		}
	}
	if n := len(o.Series); n == 0 || n > maxTrialSeries {
		return t, bad("series", "%d series: want 1 to %d", n, maxTrialSeries)
	}
	p := parser.NewParser(parser.Options{})
	for i, text := range o.Series {
		field := fmt.Sprintf("series[%d]", i)
		if len(text) > maxTrialText {
			return t, bad(field, "%s has %d bytes: want at most %d", field, len(text), maxTrialText)
		}
		if err := querylimit.CheckExpression(text); err != nil {
			return t, bad(field, "%s: %v", field, err)
		}
		ls, err := p.ParseMetric(text)
		if err != nil {
			return t, bad(field, `%s %q: want a series such as up{job="node"}: %v`, field, shorten(text), err)
		}
		t.Series = append(t.Series, ls)
	}
	t.Texts = o.Series
	return t, nil
}

// stepsOf counts the characters and operators in a regular expression, with repetitions expanded:
// (ab){9} counts (ab) nine times. It returns 0 for an invalid expression.
func stepsOf(text string) int {
	re, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return 0
	}
	return steps(re)
}

func steps(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += steps(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n
}

// SeriesText formats a series in PromQL notation: up{job="node"}.
func SeriesText(ls labels.Labels) string {
	name := ls.Get(model.MetricNameLabel)
	if !model.LegacyValidation.IsValidMetricName(name) {
		return ls.String()
	}
	if ls.Len() == 1 {
		return name
	}
	return name + labels.NewBuilder(ls).Del(model.MetricNameLabel).Labels().String()
}
