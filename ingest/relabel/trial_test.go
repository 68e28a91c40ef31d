package relabel

import (
	"context"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"
)

func TestATrialOfTenantsThatAreSplitByALabel(t *testing.T) {
	trial := Trial{Tenant: "a", Label: "team"}
	out, _, err := trial.Run(t.Context(), labels.FromStrings("__name__", "up", "team", "a"))
	require.NoError(t, err)
	require.Equal(t, `{__name__="up"}`, out.String())
	_, _, err = trial.Run(t.Context(), labels.FromStrings("__name__", "up", "team", "b"))
	require.ErrorContains(t, err, `the label team assigns the series to tenant "b"`)
}

// TestATrialIsBounded uses rules that double a label 60 times, which would exhaust memory if they
// were run.
func TestATrialIsBounded(t *testing.T) {
	double := rewrite(func(c *relabel.Config) {
		c.SourceLabels, c.TargetLabel, c.Replacement = model.LabelNames{"a"}, "a", "$1$1"
	})
	long := rewrite(func(c *relabel.Config) {
		c.SourceLabels, c.TargetLabel, c.Replacement = model.LabelNames{"a"}, "a", strings.Repeat("$1", 8000)
	})
	series := labels.FromStrings("a", strings.Repeat("x", 100))
	trial := Trial{}
	for range 60 {
		trial.Rules = append(trial.Rules, double)
	}
	_, _, err := trial.Run(t.Context(), series)
	require.ErrorContains(t, err, "rule 10 could grow the labels")
	_, _, err = (&Trial{Rules: []*relabel.Config{long}}).Run(t.Context(), series)
	require.ErrorContains(t, err, "rule 1 could grow the labels")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, err = trial.Run(ctx, series)
	require.ErrorIs(t, err, context.Canceled)
}
