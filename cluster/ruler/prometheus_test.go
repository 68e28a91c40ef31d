package ruler

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// queryLog records the queries of a rule. Each query returns two series.
type queryLog []string

func (l *queryLog) query(_ context.Context, text string, _ time.Time) (promql.Vector, error) {
	*l = append(*l, text)
	return promql.Vector{{Metric: labels.FromStrings("i", "1")}, {Metric: labels.FromStrings("i", "2")}}, nil
}

func standaloneRule(spec rulefmt.Rule) *rule {
	g := &group{Definition: Definition{Spec: &rulefmt.RuleGroup{}}}
	return g.newRule(spec)
}

func TestPrometheusClearsAlertsWithAKnownLimitError(t *testing.T) {
	r := standaloneRule(rulefmt.Rule{Alert: "Down", Expr: "up == 0"})
	var queries queryLog
	_, err := r.Eval(t.Context(), 0, testkit.Epoch, queries.query, &url.URL{}, 2)
	require.NoError(t, err)
	require.Len(t, r.alerting.ActiveAlerts(), 2)

	_, err = r.Eval(t.Context(), 0, testkit.Epoch.Add(time.Minute), queries.query, &url.URL{}, 1)
	require.True(t, isLimitError(err), "unrecognized error: %v", err)
	require.Empty(t, r.alerting.ActiveAlerts())
}

func TestPrometheusQueriesTheExpressionOnceAndBeforeTemplates(t *testing.T) {
	template := map[string]string{"size": `{{ query "size" | first | value }}`}
	for _, c := range []struct {
		spec rulefmt.Rule
		want queryLog
	}{
		{rulefmt.Rule{Record: "copy", Expr: "up"}, queryLog{"up"}},
		{rulefmt.Rule{Alert: "Labelled", Expr: "up", Labels: template}, queryLog{"up", "size", "size"}},
		{rulefmt.Rule{Alert: "Annotated", Expr: "up", Annotations: template}, queryLog{"up", "size", "size"}},
	} {
		r := standaloneRule(c.spec)
		var queries queryLog
		_, err := r.Eval(t.Context(), 0, testkit.Epoch, queries.query, &url.URL{}, 0)
		require.NoError(t, err)
		require.Equal(t, c.want, queries, r.Name())
	}
}
