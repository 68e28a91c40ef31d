package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/rules"
)

func TestRulesListShowsTheDelayOfAGroupThatIsNotLate(t *testing.T) {
	for _, g := range []rules.GroupSummary{{}, {Error: "failed"}, {Warning: "lost"}} {
		var out strings.Builder
		g.Delay = "alerts are held"
		stdio{&out, &out}.ruleGroups(admin.RuleGroups{Groups: []rules.GroupSummary{g}})
		require.Contains(t, out.String(), g.Delay)
		require.Contains(t, out.String(), g.Error)
	}
}
