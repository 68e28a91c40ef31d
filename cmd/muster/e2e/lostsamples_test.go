package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestStatusNamesEveryTenantThatLosesSamples(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		rules := filepath.Join(t.TempDir(), "rules.yml")
		require.NoError(t, os.WriteFile(rules, []byte(`[{source_labels: [__name__], regex: noise, action: drop}]`), 0o600))
		b.cli(0, "tenant", "create", "fast", "--samples-per-second", "1", "--burst-samples", "1")
		b.cli(0, "tenant", "create", "large", "--series-per-request", "5")
		b.cli(0, "tenant", "create", "muted", "--relabel", rules)
		b.cli(0, "tenant", "create", "filtered", "--relabel", rules)
		b.cli(0, "tenant", "create", "paused", "--state", "suspended")
		send := func(tenant, metric string) int {
			status, _ := b.verdict(0, tenant, snappy.Encode(nil, body(batch(metric, 1000, time.Now().UnixMilli())...)))
			return status
		}
		send("fast", "m")
		var status string
		testkit.Eventually(b.t, "status has all warnings", func() error {
			require.Equal(t, http.StatusNoContent, send("filtered", "m"))
			require.Equal(t, http.StatusNoContent, send("filtered", "noise"))
			require.Equal(t, http.StatusNoContent, send("muted", "noise"))
			require.Equal(t, http.StatusServiceUnavailable, send("fast", "m"))
			require.Equal(t, http.StatusRequestEntityTooLarge, send("large", "m"))
			require.Equal(t, http.StatusForbidden, send("paused", "m"))
			require.Equal(t, http.StatusBadRequest, send("../invalid", "m"))
			status = b.cli(0, "cluster", "status", "-o", "json")
			for _, want := range []string{
				"tenant fast: ", "exceeded the rate limit samples_per_second", "tenant large: ", "413", "tenant muted: relabel rules dropped all", "tenant paused: ", "unidentified senders: ",
			} {
				if !strings.Contains(status, want) {
					return fmt.Errorf("%q is missing in %s", want, status)
				}
			}
			return nil
		})
		require.NotContains(t, status, "tenant filtered", "rules that keep some samples work as intended")
		require.Regexp(t, `dropped by relabel rules +[1-9]`, b.cli(0, "tenant", "usage", "filtered"))
		require.Regexp(t, `429 over samples_per_second +[1-9]`, b.cli(0, "tenant", "usage", "fast"))
		require.Regexp(t, `413 request too large +[1-9]`, b.cli(0, "tenant", "usage", "large"))
	})
}
