//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const rotationPage = "docs/rotate-tokens.md"

// teamRules is a team's rule file from before the split, which selects the team's label.
const teamRules = `
  - name: orders
    interval: 5s
    rules:
      - alert: Orders
        expr: orders_total{team="team-a"} > 0
        annotations: {summary: "{{ $labels.team }} has orders"}
`

// teamRoutes is a real Alertmanager that routes by the label team.
type teamRoutes struct {
	address string
	// summaries maps each receiver that was notified to the alert's summary.
	summaries sync.Map
}

func startTeamRoutes(t *testing.T, address string) *teamRoutes {
	t.Helper()
	a := &teamRoutes{address: address}
	webhook := testkit.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct {
			Receiver    string            `json:"receiver"`
			Annotations map[string]string `json:"commonAnnotations"`
		}
		if json.NewDecoder(r.Body).Decode(&message) == nil {
			a.summaries.Store(message.Receiver, message.Annotations["summary"])
		}
	}))
	var routes, receivers string
	for _, name := range append([]string{"default"}, teams...) {
		routes += fmt.Sprintf("{matchers: [team=%s], receiver: %[1]s},", name)
		receivers += fmt.Sprintf("{name: %s, webhook_configs: [{url: %q}]},", name, webhook.URL)
	}
	dir := t.TempDir()
	config := fmt.Sprintf("{route: {receiver: default, group_wait: 0s, routes: [%s]}, receivers: [%s]}", routes, receivers)
	require.NoError(t, os.WriteFile(dir+"/alertmanager.yml", []byte(config), 0o600))
	startProgram(t, dir, "prometheus-alertmanager", "--config.file=alertmanager.yml", "--storage.path=data", "--cluster.listen-address=", "--web.listen-address="+address)
	return a
}

// configure gives a node the flag --alertmanager.url.
func (a *teamRoutes) configure(t *testing.T, c *server.Config) {
	t.Helper()
	flags, err := configFromFlags(t, "--alertmanager.url", "http://"+a.address)
	require.NoError(t, err)
	c.Alertmanagers = flags.Alertmanagers
}

// requireDelivered waits for each team's alert at its own receiver.
func (a *teamRoutes) requireDelivered(t *testing.T) {
	t.Helper()
	for _, team := range teams {
		require.Eventually(t, func() bool {
			summary, _ := a.summaries.Load(team)
			return summary == team+" has orders"
		}, 2*testkit.Patience, 200*time.Millisecond, "the alert of %s", team)
	}
	_, misrouted := a.summaries.Load("default")
	require.False(t, misrouted)
}

// rotateAndRestore takes a backup, rotates the sender's token, and restores a deleted rule file from the backup.
func (j *journey) rotateAndRestore() {
	t := j.t
	backup := func(heading string) {
		text := strings.ReplaceAll(sectionOf(t, "docs/backup.md", heading), "/mnt", j.prom.home)
		j.followGuide(text)
	}
	backup("Back up a cluster")
	old := strings.TrimSpace(readText(t, j.file("default-tenant.token")))
	j.run(sectionOf(t, rotationPage, "Find the token"))
	require.NotEmpty(t, j.listedToken(0, "team-a", old).LastWrite)
	require.Contains(t, j.run(sectionOf(t, rotationPage, "Replace the token")), "token revoke default-tenant "+idOfToken(old))
	j.awaitSent(1)
	current := strings.TrimSpace(readText(t, j.file("default-tenant.token")))
	testkit.Until(t, "the old token is idle", func() bool {
		return j.listedToken(0, "team-a", current).LastWrite > j.listedToken(0, "team-a", old).LastWrite
	})
	j.run(strings.ReplaceAll(sectionOf(t, rotationPage, "Revoke the old token"), "OLD", idOfToken(old)))

	j.cli(0, "rules", "delete", "--tenant", "team-a", "targets")
	backup("Restore a backup")
	require.Contains(t, j.cli(0, "rules", "show", "--tenant", "team-a", "targets"), "Orders")
	require.NotContains(t, j.cli(0, "tenant", "token", "list", "default-tenant"), idOfToken(old))
	j.awaitSent(1)
}
