//go:build integration

package e2e

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheRulesPageShowsThatAlertsAreNotDelivered(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots) // without an Alertmanager
	n.cli(0, "tenant", "create", "a", "--max-sample-wait", "0")
	n.cli(0, "rules", "apply", "-t", "a", yamlFile(t, `groups:
- {name: loud, interval: 5s, rules: [{alert: Always, expr: vector(1)}]}
- {name: quiet, interval: 5s, rules: [{alert: Never, expr: up == 2}]}`))
	operator := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	operator.sees("who", "admin")
	operator.goTo("rules?show=problems")
	operator.sees("rule-group", "alerts are not delivered: ")
	require.Regexp(t, `loud.*alerts are not delivered`, n.cli(0, "rules", "list"))
	require.NotRegexp(t, `quiet.*not delivered`, n.cli(0, "rules", "list"))

	tenant := browse(t, "http://"+n.nodes[0].cfg.Write+"/?tenant=a#/rules")
	tenant.sees("rule-group", "alerts are not delivered to an Alertmanager: an operator can see why")
}
