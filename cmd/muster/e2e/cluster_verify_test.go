package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestWhatAStoreLacksIsNamed checks that status and verify report the samples that a node missed
// while it was down and has not yet repaired.
func TestWhatAStoreLacksIsNamed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 3, 3, func(c *server.Config) { c.RepairSettle = time.Hour })
		missed := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.write(0, "a", batch("m", 20, missed.Add(-time.Minute).UnixMilli())...)
		require.Contains(t, b.cli(0, "cluster", "verify", "--compare", "1h"), "equal on all replicas")

		b.stop(2)
		b.write(0, "a", batch("m", 20, missed.UnixMilli())...)
		testkit.Eventually(b.t, "the status tells what a node that is away lacks", func() error {
			if out, _, _ := b.try(1, "cluster", "status"); !strings.Contains(out, "n3 is missing 1 minute of samples; repair starts when it returns") {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
		b.start(2)
		b.settle()
		testkit.Eventually(b.t, "the status tells that it has begun", func() error {
			if out, _, _ := b.try(1, "cluster", "status"); !strings.Contains(out, "n3 is missing 1 minute of samples, 0% compared") {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
		out, msg, code := b.try(1, "cluster", "verify", "--compare", "1h")
		require.Equal(t, exitUnhealthy, code, msg)
		at := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
		require.Contains(t, out, fmt.Sprintf("n3 is missing samples of tenant a from %s to %s: at least 20, which are on n1 and n2", at(missed), at(missed.Add(time.Minute))))
		require.Contains(t, msg, "1 difference")
		_, _, code = b.try(1, "cluster", "verify")
		require.Equal(t, exitOK, code, "a store that lacks samples is no alarm by itself")
		out, _, code = b.try(1, "cluster", "verify", "--compare", "1h", "-o", "json")
		require.Equal(t, exitUnhealthy, code)
		require.Contains(t, out, `"node": "n3"`)
		_, msg, code = b.try(1, "cluster", "verify", "--compare", "long")
		require.Equal(t, exitUsage, code, msg)
	})
}
