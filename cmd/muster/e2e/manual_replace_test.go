//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestReplacingWrongValuesAsTheManualSays(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.Purge.CountInterval, c.Purge.DeleteDelay = 10*time.Second, time.Minute
		})
		b.cli(0, "tenant", "create", "team-a")
		day := time.Now().UTC().Add(-72 * time.Hour).Truncate(24 * time.Hour)
		// Each correction is smaller, so a conflict would keep the wrong value.
		block := func(value float64) string {
			one := sample{labels.FromStrings("__name__", "orders"), day.Add(630 * time.Minute).UnixMilli(), value}
			return uploadBlock(t, objstore.NewInMemBucket(), nil, []sample{one})
		}
		commands := commandsIn(sectionOf(t, "docs/imports.md", "Replace wrong values"))
		require.Len(t, commands, 7)
		var number, fixed string
		run := func(step int) string {
			line := strings.NewReplacer("NUMBER", number, "fixed/", fixed, "2026-12-20", day.Format(time.DateOnly)).Replace(commands[step])
			return b.cli(0, shellWords(line)[1:]...)
		}
		total := func() map[string]float64 { return b.query(0, "-t", "team-a", "sum(sum_over_time(orders[1w]))") }

		b.cli(0, "bucket", "import", "-t", "team-a", block(900))
		number = matchIn(t, run(0), `team-a +(\d+)`)
		fixed = block(90)
		run(1)
		run(2)
		require.Equal(t, map[string]float64{"{}": 90}, total())

		number = matchIn(t, run(3), `deletion (\d+)`)
		fixed = block(9)
		for round := 0; !strings.Contains(run(4), "erased  "); round++ {
			require.Less(t, round, 60, run(4))
			time.Sleep(10 * time.Second)
			ageDeletionMarks(bucket)
		}
		run(5)
		run(6)
		require.Equal(t, map[string]float64{"{}": 9}, total())
	})
}
