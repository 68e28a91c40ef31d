package e2e

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestMaxSampleWaitOfATenant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		require.Equal(t, "15m", b.shownFields("tenant", "show", "a")["effective_defaults.rules.max_sample_wait"])
		b.cli(0, "settings", "set", "tenant_defaults.rules.max_sample_wait=5m")
		require.Equal(t, "5m", b.shownFields("tenant", "show", "a")["effective_defaults.rules.max_sample_wait"])
		b.cli(0, "tenant", "set", "a", "--max-sample-wait", "1h")
		_, msg, code := b.try(0, "tenant", "set", "a", "--max-sample-wait", "61m")
		require.Equal(t, exitUsage, code)
		require.Contains(t, msg, "at most 1h")
		require.Equal(t, "1h", b.shownFields("tenant", "show", "a")["rules.max_sample_wait"])
	})
}

func TestRuleFilesOfMimirtoolNameTheirNamespaces(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		const groups = "groups: [{name: g, evaluation_delay: 1m, rules: [{record: r, expr: up}]}]\n"
		one := b.save("one.yml", "namespace: x\n"+groups)
		two := b.save("two.yml", "namespace: y\n"+groups+"---\nnamespace: z\n"+groups)
		out := b.cli(0, "rules", "apply", "-t", "a", one, two, "chosen="+one)
		require.Regexp(t, `(?s)namespace chosen\n.*namespace x\n.*namespace y\n.*namespace z\n`, out)
		_, msg, _ := b.try(0, "rules", "apply", "-t", "a", one, b.save("x.yml", groups))
		require.Contains(t, msg, `both have the namespace "x"`)
		_, msg, code := b.try(0, "rules", "apply", "-t", "a", "--prune", b.save("one.yml", ""), two)
		require.Equal(t, exitUsage, code)
		require.Contains(t, msg, "one.yml has no rules")
		_, _, code = b.try(0, "rules", "apply", "-t", "a", "--prune")
		require.Equal(t, exitUsage, code)
	})
}

func TestTheStatusNamesDoubledMetricsOnlyWhileASenderWritesThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		apply := func(file, group string) string {
			text := "groups: [{" + group + ", rules: [{record: 'job:one', expr: vector(1)}]}]"
			return b.warnings("rules", "apply", "-t", "a", "--prune", b.save(file, text))
		}
		status := func() string {
			out, msg, _ := b.try(0, "cluster", "status")
			return out + msg
		}
		for _, version := range [][2]string{
			{"a.yml", "name: g, interval: 10s"},
			{"a.yml", "name: g, interval: 7s, query_offset: 2m, labels: {a: b}"},
			{"b.yml", "name: h, interval: 10s"},
		} {
			require.Empty(t, apply(version[0], version[1]))
			time.Sleep(65 * time.Second)
			require.NotContains(t, status(), "job:one")
		}
		node := b.nodes[0].node
		isResult := node.Ruler.Definitions(node.Cluster.State(), "a")[0].ResultTimes()
		require.True(t, isResult(int64(b.query(0, "-t", "a", "round(1000 * max(timestamp(job:one)))")["{}"])))
		for range 8 {
			b.write(0, "a", sample{labels.FromStrings("__name__", "job:one", "site", "ams"), time.Now().UnixMilli(), 1})
			time.Sleep(10 * time.Second)
		}
		require.Contains(t, status(), `tenant a: rules record "job:one", which a sender also writes`)
		require.Contains(t, apply("b.yml", "name: h, interval: 10s"), "job:one")
		time.Sleep(3 * time.Minute)
		require.NotContains(t, status(), "job:one")
	})
}
