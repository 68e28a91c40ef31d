package rulefile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A node without named templates refuses every definition, and would not evaluate the rule.
func TestADefinitionWithTheRootsNameIsRefusedOrCounted(t *testing.T) {
	cost, err := costOf(`{{ define "__alert_" }}{{ end }}text`)
	if err == nil {
		require.True(t, cost.DefinesTemplates)
	}
}
