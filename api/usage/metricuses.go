package usage

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxRuleNames limits Metric.RuleNames.
const maxRuleNames = 5

// addUses adds the queries and the rules to the metrics. If ctx ends meanwhile, no metric counts as unused.
func (o *Metrics) addUses(ctx context.Context, uses *metricuse.Record, files []*clusterpb.RuleFile) {
	byName := make(map[string]*Metric, len(o.Metrics))
	for i := range o.Metrics {
		byName[o.Metrics[i].Name] = &o.Metrics[i]
	}
	for _, file := range files {
		groups, _ := rulefile.Decode(file.GetText()) // the ruler does not evaluate an unreadable file either
		for _, g := range groups {
			for i := 0; i < len(g.Rules) && ctx.Err() == nil; i++ {
				o.addRule(byName, g.Rules[i])
			}
		}
	}
	last, understood := lastQueries(ctx, uses, byName)
	if !understood || ctx.Err() != nil {
		o.TrackedSince = time.Time{}
	}
	o.LastUnnamedQuery = dateOf(uses.Unnamed)
	for name, m := range byName {
		m.LastQuery = dateOf(last[name])
	}
	o.MarkUnused(MinUnused)
}

// MinUnused is the tracked time without a query after which a report calls a metric unused. Many metrics are read only
// during working hours, or by a daily job.
const MinUnused = 24 * time.Hour

// MarkUnused sets UnusedSince for the metrics that are known to be unused for the given time, and clears it for all others.
func (o *Metrics) MarkUnused(length time.Duration) {
	for i := range o.Metrics {
		m := &o.Metrics[i]
		since := o.TrackedSince
		if day, err := time.Parse(time.DateOnly, m.LastQuery); err == nil && day.AddDate(0, 0, 1).After(since) {
			since = day.AddDate(0, 0, 1)
		}
		m.UnusedSince = time.Time{}
		if m.Rules == 0 && !o.TrackedSince.IsZero() && o.Time.Sub(since) >= length {
			m.UnusedSince = since
		}
	}
}

func dateOf(day metricuse.Day) string {
	if day == 0 {
		return ""
	}
	return time.UnixMilli(day.EndMs() - 1).UTC().Format(time.DateOnly)
}

// lastQueries returns the day of each metric's last query, and whether this release could parse all patterns.
func lastQueries(ctx context.Context, uses *metricuse.Record, metrics map[string]*Metric) (last map[string]metricuse.Day, understood bool) {
	last, understood = map[string]metricuse.Day{}, true
	maps.Copy(last, uses.Names)
	for pattern, day := range uses.Patterns {
		if ctx.Err() != nil {
			break
		}
		matchers, err := parser.NewParser(parser.Options{}).ParseMetricSelector(pattern)
		understood = understood && err == nil
		for name := range metrics {
			if err == nil && last[name] < day && (ruler.Read{Matchers: matchers}).MatchesName(name) {
				last[name] = day
			}
		}
	}
	return last, understood
}

// metricNames matches the words in a template that may be metric names.
var metricNames = regexp.MustCompile(`[a-zA-Z_:][a-zA-Z0-9_:]*`)

// addRule counts a rule for each metric that its expression or the queries in its templates read.
func (o *Metrics) addRule(byName map[string]*Metric, rule rulefmt.Rule) {
	read := map[*Metric]bool{}
	unnamed := false
	for _, s := range ruler.ReadsOf(rule.Expr) {
		switch {
		case s.Name() != "":
			read[byName[s.Name()]] = true
		case metricuse.IsUnnamed(s.Matchers):
			unnamed = true
		default:
			for name, m := range byName {
				read[m] = read[m] || s.MatchesName(name)
			}
		}
	}
	// A node that takes over the rule's group reads these metrics.
	read[byName[ruler.CheckpointMetric]] = true
	read[byName[ruler.PartialCheckpointMetric]] = true
	if rule.Alert != "" {
		read[byName["ALERTS_FOR_STATE"]] = true
	}
	for _, templates := range []map[string]string{rule.Labels, rule.Annotations} {
		for _, text := range templates {
			if strings.Contains(text, "{{") && strings.Contains(text, "query") {
				for _, word := range metricNames.FindAllString(text, -1) {
					read[byName[word]] = true
				}
			}
		}
	}
	if unnamed {
		o.UnnamedRules++
	}
	for m, isRead := range read {
		if m == nil || !isRead {
			continue
		}
		if m.Rules++; m.Rules <= maxRuleNames {
			m.RuleNames = append(m.RuleNames, cmp.Or(rule.Alert, rule.Record))
		}
	}
}
