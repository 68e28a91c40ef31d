package e2e

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestOneAlertOfTheManualCoversANewTeam(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var received atomic.Value
		received.Store("")
		alertmanager := testkit.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if text, _ := io.ReadAll(r.Body); string(text) != "[]" { // not a probe
				received.Store(string(text))
			}
		}))
		flags, err := configFromFlags(t, "--alertmanager.url", alertmanager.URL)
		require.NoError(t, err)
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Alertmanagers = flags.Alertmanagers })
		rules := b.save("all.yml", `groups: [{name: all, rules: [{alert: Down, expr: up == 0}]}]`)
		files := map[string]string{}
		for _, heading := range []string{"Create the tenants and a token", "Split the series", "Alert on all teams"} {
			for _, line := range commandsIn(sectionOf(t, "docs/teams.md", heading)) {
				if command, onNode := strings.CutPrefix(line, "n1$ muster "); onNode {
					command, file, _ := strings.Cut(strings.ReplaceAll(command, "all.yml", rules), " > ")
					files[file] = strings.TrimSpace(b.cli(0, shellWords(command)...))
				}
			}
		}

		b.cli(0, "tenant", "create", "team-d")
		b.writesWith(files["new.token"], sample{labels.FromStrings("__name__", "up", "team", "team-d"), time.Now().UnixMilli(), 0})
		time.Sleep(2 * time.Minute)
		for _, label := range []string{`"tenant_id":"ops"`, `"exported_tenant_id":"team-d"`, `"team":"team-d"`} {
			require.Contains(t, received.Load(), label)
		}
		reader := b.tenantCaller(files["ops.token"])
		require.Equal(t, map[string]float64{`{tenant_id="ops"}`: 1}, reader.valuesOf("count by (tenant_id) (ALERTS)"))
		require.Equal(t, map[string]float64{`{tenant_id="team-d"}`: 1}, reader.valuesOf("count by (tenant_id) (up)"))
	})
}
