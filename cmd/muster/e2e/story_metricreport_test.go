package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/tsdb"
)

// metricReport returns the report of a tenant's metrics, and its metrics by name.
func (b *bed) metricReport(i int, args ...string) (report usage.Metrics, byName map[string]usage.Metric) {
	b.t.Helper()
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, append([]string{"tenant", "metrics", "-o", "json"}, args...)...)), &report))
	byName = map[string]usage.Metric{}
	for _, m := range report.Metrics {
		byName[m.Name] = m
	}
	return report, byName
}

func TestTheReportOfMetricsHasTheBytesOfTheChunkFiles(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		const window = 2 * time.Hour
		start, random := time.Now().Truncate(window).Add(-window), rand.New(rand.NewPCG(1, 1))
		var samples []sample
		for at := start.Add(7 * time.Second); at.Before(start.Add(window)); at = at.Add(30 * time.Second) {
			samples = append(samples, batch("constant", 40, at.UnixMilli())...)
			for i := range 10 {
				samples = append(samples, sample{labels.FromStrings("__name__", "noisy", "i", fmt.Sprint(i)), at.UnixMilli(), random.Float64()})
			}
		}
		b.write(0, "a", samples...)
		b.write(0, "a", batch("constant", 40, time.Now().UnixMilli())...)
		b.cli(0, "tenant", "set", "a", "--series-retention", `[{match: 'noisy{i="1"}', keep: 7d}]`)
		time.Sleep(time.Second)
		inHead, _ := b.metricReport(1, "a")
		b.cutAndShip("a")
		report, byName := b.metricReport(2, "a")
		require.Equal(t, inHead.Metrics, report.Metrics)
		require.Equal(t, "noisy", report.Metrics[0].Name)
		require.Equal(t, []int64{40, 10}, []int64{byName["constant"].Series, byName["noisy"].Series})
		require.Equal(t, []string{"1w", "default"}, byName["noisy"].Keep)

		blocks, err := tsdb.BlocksWithin(b.nodes[0].node.TSDB.Path(b.keyOf(0, "a")), start.UnixMilli(), start.Add(window).UnixMilli()-1)
		require.NoError(t, err)
		require.Len(t, blocks, 1)
		file, err := os.Stat(filepath.Join(blocks[0].Dir, "chunks", "000001"))
		require.NoError(t, err)
		require.InEpsilon(t, 12*file.Size(), byName["constant"].BytesPerDay+byName["noisy"].BytesPerDay, 0.05)
	})
}

func TestAMetricIsUnusedOnlyForATimeThatAllMembersHaveTracked(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		for _, name := range []string{"graphed", "matched", "listed", "alerted", "target_info", "idle"} {
			b.write(0, "a", batch(name, 2, time.Now().UnixMilli())...)
		}
		b.write(0, "b", batch("secret", 1, time.Now().UnixMilli())...)
		b.cli(0, "settings", "set", "tenant_defaults.query.experimental_functions=true")
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", "groups: [{name: g, rules: [{alert: Down, expr: info(alerted) < 0}]}]"))
		b.cli(1, "query", "-t", "a", "--start", "now-1h", `graphed{i="none"}`)
		b.cli(2, "query", "--all-tenants", `{__name__=~"mat.*d"}`)
		b.request("GET", b.nodes[0].cfg.Write, "/api/v1/series?match[]=listed", map[string]string{"THANOS-TENANT": "a"})
		b.cli(0, "query", "-t", "a", `count({__name__=~".+"})`)
		b.cli(0, "query", "-t", "b", "idle")
		time.Sleep(2 * time.Minute)
		_, msg, code := b.try(0, "tenant", "metrics", "a", "--unused", "1h")
		require.Equal(t, exitFailed, code)
		require.Contains(t, msg, "tracked queries only since")

		b.stop(1)
		_, msg, _ = b.try(0, "tenant", "metrics", "a", "--unused", "1m")
		require.Contains(t, msg, "not all members have responded")
		b.start(1)
		b.awaitHealthy(0)
		time.Sleep(10 * time.Second)
		report, unused := b.metricReport(1, "a", "--unused", "1m")
		require.Len(t, unused, 1)
		require.Contains(t, unused, "idle")
		require.NotEmpty(t, report.LastUnnamedQuery)
		_, all := b.metricReport(0, "a")
		require.Equal(t, usage.Metric{Rules: 1, RuleNames: []string{"Down"}}, usage.Metric{Rules: all["alerted"].Rules, RuleNames: all["alerted"].RuleNames, LastQuery: all["alerted"].LastQuery})

		b.cli(0, "settings", "set", "tenant_auth=token")
		asB := []string{"--server", "http://" + b.nodes[0].cfg.Write, "--token-file", b.save("b.token", b.newTenantToken("b", "--access", "read"))}
		_, own := b.metricReport(0, append(asB, "b")...)
		require.Len(t, own, 1)
		require.Contains(t, own, "secret")
		_, _, code = b.try(0, append([]string{"tenant", "metrics", "a"}, asB...)...)
		require.Equal(t, exitDenied, code)

		b.grow(b.configure)
		report, _ = b.metricReport(0, "a")
		require.True(t, report.TrackedSince.IsZero() || time.Since(report.TrackedSince) < time.Minute, "a new member knows no earlier queries")
	})
}
