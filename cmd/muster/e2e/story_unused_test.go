package e2e

import (
	"maps"
	"net/url"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// unusedMetrics returns the sorted names that `tenant metrics a --unused` lists.
func (b *bed) unusedMetrics(length string) []string {
	b.t.Helper()
	_, byName := b.metricReport(0, "a", "--unused", length)
	return slices.Sorted(maps.Keys(byName))
}

func TestASearchAmongMetricNamesIsNoUse(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		for _, name := range []string{"node_idle", "node_listed", "node_variable"} {
			b.write(0, "a", batch(name, 1, time.Now().UnixMilli())...)
		}
		lookUp := func(path, selector string) {
			answer := b.request("GET", b.nodes[0].cfg.Write, "/api/v1/"+path+"?match[]="+url.QueryEscape(selector), map[string]string{"THANOS-TENANT": "a"})
			require.Equal(t, 200, answer.Status)
		}
		for _, path := range []string{"label/__name__/values", "label/i/values", "labels", "series"} {
			lookUp(path, `{__name__=~".*e.*"}`)
			lookUp(path, `{__name__=~"(?i)node.*",i!=""}`)
			lookUp(path, `{__name__!="x",i!=""}`)
		}
		lookUp("label/__name__/values", "node_idle")
		lookUp("label/i/values", "node_variable")
		lookUp("series", `{__name__=~"node_listed|other"}`)
		time.Sleep(time.Minute)
		require.Equal(t, []string{"node_idle"}, b.unusedMetrics("1s"))

		_, msg, _ := b.try(0, "tenant", "metrics", "a", "--unused", "1s")
		require.Contains(t, msg, "warning: --unused 1s is less than a day")
		served := b.request("GET", b.nodes[0].cfg.Write, "/api/v1/tenant/metrics", map[string]string{"THANOS-TENANT": "a"})
		require.Contains(t, string(served.Body), "tracked_since")
		require.NotContains(t, string(served.Body), "unused_since", "less than a day has been tracked")
	})
}

func TestARestoredNodeDoesNotVouchForTheTimeThatItLost(t *testing.T) {
	for name, c := range map[string]struct {
		nodes int
		age   time.Duration
	}{"a single node": {1, 2 * time.Hour}, "one member": {3, time.Minute}} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, c.nodes, func(t *testing.T, b *historyBed) {
				last := c.nodes - 1
				dir, backup := b.nodes[last].cfg.DataDir, t.TempDir()
				b.write(0, "a", batch("invoices", 1, time.Now().UnixMilli())...)
				time.Sleep(time.Minute)
				b.stop(last)
				require.NoError(t, os.CopyFS(backup, os.DirFS(dir)))
				b.start(last)
				b.awaitHealthy(0)
				time.Sleep(10 * time.Second)
				require.Equal(t, []string{"invoices"}, b.unusedMetrics("1m"), "a restart keeps the tracked time")

				b.cli(last, "query", "-t", "a", "invoices")
				queried := time.Now()
				time.Sleep(10 * time.Second)
				b.stop(last)
				time.Sleep(c.age)
				require.NoError(t, os.RemoveAll(dir))
				require.NoError(t, os.CopyFS(dir, os.DirFS(backup)))
				b.start(last)
				time.Sleep(30 * time.Second)
				report, _ := b.metricReport(0, "a")
				require.True(t, report.TrackedSince.After(queried), "tracked since %s, queried at %s", report.TrackedSince, queried)
			})
		})
	}
}
