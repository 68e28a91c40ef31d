package prom

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// The engine does not make an aggregation's parameter step-invariant, so it reads such a selector at every step.
func TestAFixedSelectorInAParameterHasTheEnginesValueAtEveryStep(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1, foldAll)
		key, m := b.AddTenant("a"), b.members[0]
		b.writeFoldable(key, "__name__", "m")
		expr := fmt.Sprintf("quantile(scalar(count(m @ %d)) / 80, m)", base.Unix())
		m.summarised(m.api.Tenant("a"), "query_range", graphOf(expr, 2*time.Second, 0))
	})
}

// The disputed sample follows a sample at the very end of a window, where the engine stops reading.
func TestADisputeBetweenTheWindowsLeavesAFoldComplete(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, foldAll)
		key, m := b.AddTenant("a"), b.members[0]
		for i, member := range b.members {
			member.write(key, seriesM, sample{ms(20 * time.Minute), 1}, sample{ms(19 * time.Minute), float64(i)}, sample{ms(0), 1})
		}
		b.members[2].Stop()
		form := fmt.Sprintf("query=sum(m)&start=%d&end=%d&step=1200", ms(20*time.Minute)/1000, base.Unix())
		ask(t, m.api.Tenant("a"), "query_range", form+"&stats=true").requireComplete(t)
		m.summarised(m.api.Tenant("a"), "query_range", form)
	})
}
