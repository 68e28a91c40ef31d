package rulebackfill

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRulesOfOneNameCostTheSameEach(t *testing.T) {
	allocations := func(rules int) float64 {
		var texts []string
		for i := range rules {
			texts = append(texts, fmt.Sprintf(`{record: 'r:a', expr: 'm%d * 2'}`, i))
		}
		n := newTenant(t, group(strings.Join(texts, ",")))
		for i := range rules {
			n.write(always(fmt.Sprintf(`m%d{service="s%[1]d"}`, i), 1))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, outcome := range n.backfill() {
			require.EqualValues(t, 120, outcome.Samples)
		}
		n.requireSettled()
		runtime.ReadMemStats(&after)
		return float64(after.Mallocs - before.Mallocs)
	}
	require.Less(t, allocations(40), 6*allocations(10))
}

func TestABackfillRefusesTheRateOfDeltas(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:sum', expr: 'sum_over_time(m[5m])'}, {record: 'r:rate', expr: 'rate(m[5m])'}`))
	n.write(always(`m{__temporality__="delta"}`, 1))
	_, err := n.try("r:rate")
	require.ErrorContains(t, err, "use sum_over_time")
	require.Positive(t, n.backfill("r:sum")[0].Samples)
}
