package e2e

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const rulesPage = "docs/rules.md"

func TestRulesAsTheManualSetsThemUp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var received atomic.Value
		received.Store("")
		alertmanager := testkit.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			text, _ := io.ReadAll(r.Body)
			if string(text) != "[]" { // not a probe
				received.Store(string(text))
			}
		}))
		page := strings.ReplaceAll(readDoc(t, rulesPage), "10.0.0.5:9093", alertmanager.Listener.Addr().String())
		flags, err := configFromFlags(t, "--alertmanager.url", matchIn(t, page, "`--alertmanager.url (.*?)`"))
		require.NoError(t, err)
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Alertmanagers = flags.Alertmanagers })
		b.cli(0, "tenant", "create", "team-a")

		paths := map[string]string{}
		for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
			if block[1] == "" { // output
				continue
			}
			name := matchIn(t, block[2], `^# (\S+)`)
			paths[name] = b.save(name, block[2])
		}
		require.Len(t, paths, 2)
		_, err = configFromFlags(t, "--alertmanager.config-file", paths["alertmanagers.yml"])
		require.NoError(t, err)
		for _, command := range regexp.MustCompile(`(?m)^    muster (.*)`).FindAllStringSubmatch(page, -1) {
			b.cli(0, strings.Fields(strings.ReplaceAll(command[1], "targets.yml", paths["targets.yml"]))...)
		}

		for minute := range 7 {
			if minute <= 5 {
				require.Empty(t, received.Load(), "the alert is pending")
			}
			b.write(0, "team-a", sample{labels.FromStrings("__name__", "up", "instance", "db", "job", "node"), time.Now().UnixMilli(), 0})
			time.Sleep(time.Minute)
		}
		require.Len(t, b.query(0, "-t", "team-a", "job:up:sum == 0"), 1)
		require.Contains(t, received.Load(), `"summary":"db is down"`)
		require.Contains(t, received.Load(), `"tenant_id":"team-a"`)
	})
}
