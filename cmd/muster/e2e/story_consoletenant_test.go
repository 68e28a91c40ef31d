//go:build integration

package e2e

import (
	"log/slog"
	"os/exec"
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheConsoleShowsDefaultsAndWarnings(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	b.cli(0, "settings", "set", "tenant_defaults.retention=45d")
	b.cli(0, "tenant", "create", "a", "--bucket-retention", "6m")
	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")
	w.goTo("tenants/a")
	w.sees("settings", "45d default")
	w.sees("settings", "6 minutes")
	w.click("change-limits")
	w.write("burst_samples", "10")
	w.click("next")
	w.sees("dialog", "burst_samples has no effect")
}

// Prometheus 2.42 does not start with the field protobuf_message.
func TestPrometheusAcceptsTheConsolesConfiguration(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")
	w.goTo("senders")
	text := w.sees("snippet", "THANOS-TENANT")
	require.NotRegexp(t, `(?m)^\s*protobuf_message`, text)
	_, err := config.Load(text, slog.New(slog.DiscardHandler)) // the configuration package of Prometheus 3
	require.NoError(t, err)
	out, err := exec.Command(testkit.Program(t, "promtool"), "check", "config", yamlFile(t, text)).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

func TestTheConsoleShowsAndUndoesADeletion(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "a")
	b.seriesDelete(0, `{path="<b>x</b>"}`)
	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")
	w.goTo("tenants")
	w.sees("deletions", `{path="<b>x</b>"}`)
	w.goTo("tenants/a")
	w.sees("settings", "ring")
	w.sees("deletions", "not yet final")
	w.click("undo")
	w.confirm()
	w.until("the deletion is gone", func() bool { return w.texts("deletions") == "" })
}
