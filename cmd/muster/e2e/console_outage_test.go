//go:build integration

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestConsolesTellAnOutageFromAToleratedFailure(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 3, 3, fewSlots, detectFailures)
	n.write(0, "team-a", batch("m", 1, time.Now().UnixMilli())...)
	n.cli(0, "rules", "apply", "-t", "team-a", yamlFile(t, "groups: [{name: g, rules: [{alert: Down, expr: up == 0}]}]"))
	operator := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	operator.sees("who", "admin")
	tenant := browse(t, "http://"+n.nodes[0].cfg.Write+"/?tenant=team-a")

	n.stop(2)
	require.Regexp(t, `(?s)^n3 has not.*systemctl start muster.*remove n3`, operator.sees("alarm", "remove n3"))
	require.NotContains(t, operator.sees("verdict", "Writes and queries continue"), "Outage")
	operator.screenshot("tolerated-overview")
	operator.goTo("tenants/team-a")
	operator.sees("disruption", "A failure is tolerated")
	tenant.tenantSees("disruption", "A failure is tolerated")
	tenant.screenshot("tolerated-own-console")

	n.stop(1)
	for _, want := range []string{"An outage affects team-a", "Writes are failing", "Queries are failing", "No new alerts are sent"} {
		operator.sees("disruption", want)
		tenant.tenantSees("disruption", want)
	}
	operator.screenshot("outage-tenant-page")
	tenant.screenshot("outage-own-console")

	const order = `(?s)n2, n3 are not responding, so there is no leader.*systemctl start muster.*All writes get 503.*No new alerts are sent`
	operator.goTo("")
	text := operator.sees("verdict", "only cut off")
	require.Regexp(t, order, text)
	require.NotContains(t, text, "recover")
	operator.screenshot("outage-overview")
	operator.click("last-resort")
	operator.sees("verdict", "muster cluster recover --plan")
	operator.click("findings")
	operator.sees("alarm", "below their quorum")
	operator.screenshot("outage-overview-unfolded")
	out, _, code := n.try(0, "cluster", "status")
	require.Equal(t, exitUnhealthy, code)
	first, findings, _ := strings.Cut(out, "\n! ")
	require.Regexp(t, order, first)
	require.NotContains(t, first, "recover")
	require.Regexp(t, `Last resort:\n.*muster cluster recover --plan.*\n$`, findings)

	n.start(1)
	n.start(2)
	tenant.until("the notice is gone", func() bool { return tenant.texts("disruption") == "" })
}
