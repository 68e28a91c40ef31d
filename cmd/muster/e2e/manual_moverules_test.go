//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMovingRulesAsTheManualSays(t *testing.T) {
	t.Parallel()
	m := newMove(t)
	section := sectionOf(t, movePage, "Move the rules")
	moved := strings.Replace(fencedBlock.FindStringSubmatch(section)[2], "interval: 1m", "interval: 5s\n    query_offset: 3s", 1)
	original := strings.NewReplacer(", site", "", `{site="ams"}`, "", "query_offset: 3s", "").Replace(moved)
	p := m.startPrometheus("global: {external_labels: {site: ams}}", fmt.Sprintf("rule_files: [%q]\n%s", m.save("original.yml", original), m.remoteWrite()))
	await := func(expr string) {
		require.Eventually(t, func() bool {
			_, err := m.number(m.muster, expr, time.Now())
			return err == nil
		}, 2*testkit.Patience, 500*time.Millisecond, expr)
	}
	commands := commandsIn(section)
	require.Len(t, commands, 1)
	apply := func() string {
		return m.warnings(shellWords(strings.Replace(commands[0], "shop.yml", m.save("shop.yml", moved), 1))[1:]...)
	}

	await("job:up:sum")
	require.Contains(t, apply(), `"job:up:sum", which a sender also writes`)
	await("count_over_time(muster_rule_group_evaluated[1h]) > 1")
	require.Contains(t, apply(), "job:up:sum")

	p.reload(m.remoteWrite())
	require.Eventually(t, func() bool { return !strings.Contains(apply(), "job:up:sum") }, 2*testkit.Patience, time.Second)
	await(fmt.Sprintf("timestamp(job:up:sum) > %d", time.Now().Unix()))
	require.Regexp(t, `shop .* 1 +0 +(-|alerts are not delivered)`, m.cli(0, "rules", "list"), "one alert fires")

	value, err := m.evaluate(m.muster, "job:up:sum[1h]", time.Now())
	require.NoError(t, err)
	require.Len(t, value, 1, "muster continues Prometheus' series")
	series := value.(model.Matrix)[0]
	require.Equal(t, `job:up:sum{job="shop", site="ams"}`, series.Metric.String())
	for _, s := range series.Values {
		require.EqualValues(t, 1, s.Value)
	}
}
