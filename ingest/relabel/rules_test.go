package relabel

import (
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"
)

// TestNoRuleMakesLabelsLongerThanExpected compares the estimated and the measured upper bound on
// the label size with the actual result of each relabelling rule.
func TestNoRuleMakesLabelsLongerThanExpected(t *testing.T) {
	series := labels.FromStrings("__name__", "up", "a", strings.Repeat("x", 50), "b", strings.Repeat("\u0250", 50), "c", "1")
	size := func(ls labels.Labels) (n int) {
		ls.Range(func(l labels.Label) { n += len(l.Name) + len(l.Value) })
		return n
	}
	for name, change := range map[string]func(*relabel.Config){
		"copy": func(c *relabel.Config) { c.SourceLabels, c.TargetLabel = model.LabelNames{"a"}, "new" },
		"repeat": func(c *relabel.Config) {
			c.SourceLabels, c.TargetLabel, c.Replacement = model.LabelNames{"a"}, "new", "$1-$1$0"
		},
		"join": func(c *relabel.Config) {
			c.SourceLabels, c.TargetLabel, c.Separator = model.LabelNames{"a", "b", "a"}, "a", "---"
		},
		"long name": func(c *relabel.Config) {
			c.SourceLabels, c.TargetLabel, c.Replacement = model.LabelNames{"a"}, "$1$1", "v"
		},
		"constant": func(c *relabel.Config) { c.TargetLabel, c.Replacement = "new", strings.Repeat("v", 300) },
		"uppercase": func(c *relabel.Config) {
			c.Action, c.SourceLabels, c.TargetLabel = relabel.Uppercase, model.LabelNames{"b"}, "new"
		},
		"hash": func(c *relabel.Config) {
			c.Action, c.SourceLabels, c.TargetLabel, c.Modulus = relabel.HashMod, model.LabelNames{"a"}, "new", 1<<63
		},
		"map": func(c *relabel.Config) {
			c.Action, c.Regex, c.Replacement = relabel.LabelMap, relabel.MustNewRegexp("(.+)"), "new_$1$1$1"
		},
		"drop": func(c *relabel.Config) { c.Action, c.Regex = relabel.LabelDrop, relabel.MustNewRegexp("a") },
	} {
		rule, before := rewrite(change), size(series)
		build := labels.NewBuilder(series)
		measured, rough := measuredAfter(rule, build), sizeAfter(rule, before/2, before, len(rule.SourceLabels)*before)
		ls, _, err := applyRules(build, before, 1<<20, []*relabel.Config{rule})
		require.NoError(t, err, name)
		require.NotEqual(t, series, ls, name)
		require.LessOrEqual(t, size(ls), measured, name)
		require.LessOrEqual(t, measured, rough, name)
	}
}

// TestRulesThatKeepLabelsShortAreNeverRefused uses rules that the cheap size estimate alone would
// refuse.
func TestRulesThatKeepLabelsShortAreNeverRefused(t *testing.T) {
	var rules []*relabel.Config
	for range 50 {
		rules = append(rules, rewrite(func(c *relabel.Config) { c.SourceLabels, c.TargetLabel = model.LabelNames{"a", "a"}, "b" }))
	}
	ls, _, err := applyRules(labels.NewBuilder(labels.FromStrings("a", "x")), 2, 1000, rules)
	require.NoError(t, err)
	require.Equal(t, `{a="x", b="x;x"}`, ls.String())
}

// rewrite returns a relabelling rule with Prometheus' defaults, modified by change.
func rewrite(change func(*relabel.Config)) *relabel.Config {
	c := relabel.DefaultRelabelConfig
	change(&c)
	c.NameValidationScheme = model.UTF8Validation
	return &c
}
