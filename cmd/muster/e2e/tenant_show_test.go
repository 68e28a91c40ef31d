package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/limits"
)

func TestTenantShowHasTheDefaultsThatApply(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.cli(0, "settings", "set", "tenant_defaults.limits.active_series=5000", "tenant_defaults.limits.samples_per_second=9")
		b.cli(0, "tenant", "create", "a", "--samples-per-second", "70", "--future-window", "1m")
		text := b.cli(0, "tenant", "show", "a")
		var shown struct {
			Retention string
			Defaults  struct {
				Retention    string
				FutureWindow string `json:"future_window"`
				Limits       map[string]int64
			} `json:"effective_defaults"`
		}
		require.NoError(t, json.Unmarshal([]byte(text), &shown))
		require.Empty(t, shown.Retention)
		require.Equal(t, "15d", shown.Defaults.Retention)
		require.Subset(t, shown.Defaults.Limits, map[string]int64{"active_series": 5000, "label_names_per_series": 64})
		require.NotContains(t, shown.Defaults.Limits, "samples_per_second", "the tenant has its own")
		require.Empty(t, shown.Defaults.FutureWindow)
		require.Len(t, shown.Defaults.Limits, len(limits.Fields(nil))-1)

		file := filepath.Join(t.TempDir(), "a.json")
		require.NoError(t, os.WriteFile(file, []byte("["+text+"]"), 0o600))
		b.cli(0, "tenant", "apply", "-f", file)
		put, err := http.NewRequest(http.MethodPut, "http://muster/api/v1/tenants/a?dry_run=true", strings.NewReader(text))
		require.NoError(t, err)
		put.Header.Set("Content-Type", "application/json")
		client := socketClient(b.nodes[0].node)
		defer client.CloseIdleConnections()
		require.NoError(t, succeeds(client.Do(put)))
		require.Equal(t, text, b.cli(0, "tenant", "show", "a"), "applying the output changes nothing")
	})
}
