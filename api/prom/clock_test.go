package prom

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A hardware clock that is set to local time is hours ahead or behind until NTP corrects it.
func TestAClockThatWasWrongAtCreationHidesNoSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		for _, wrong := range []time.Duration{8 * time.Hour, -8 * time.Hour, 100 * 365 * 24 * time.Hour} {
			b := newTestClusterAt(t, base.Add(wrong), 3, 3)
			load(b, b.AddTenant("a"))
			for _, m := range b.members {
				require.Contains(t, m.query("a", "count(m)").requireComplete(t), `"40"`)
				require.Contains(t, ask(t, m.api.AllTenants(), "query", instant("count(m)")).requireComplete(t), `"40"`)
				ask(t, m.api.Tenant("a"), "series", "match[]=m&start="+timeText(ms(time.Minute))).requireComplete(t)
			}
			b.members[1].Stop()
			b.members[0].query("a", "count(m)").requireComplete(t)
			b.members[2].Stop()
			require.Contains(t, b.members[0].query("a", "count(m)").requireIncomplete(t), "missing n2, n3")
		}
	})
}

// The samples lie between the cluster's real creation time and the later time that the wrong clock
// recorded.
func TestSamplesStayVisibleWhenTheTimeOfAWrongClockHasCome(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterAt(t, base.Add(-time.Minute), 3, 3)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "m"), sample{ms(8 * time.Hour), 7})
		require.Contains(t, b.members[0].query("a", "m", "time", timeText(ms(8*time.Hour))).requireComplete(t), `"7"`)
	})
}

// The slots moved while the clock was ahead. The old owner has the older samples, and the new owner
// has the recent samples.
func TestSlotsThatMovedWhileTheClockWasAheadAreReadable(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 2, 1)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		from := b.replicas(key, ls)[0]
		to := b.members[0]
		if to == from {
			to = b.members[1]
		}
		b.write(key, ls, sample{ms(2 * time.Minute), 1})
		b.moveAt(ms(-8*time.Hour), key, from, to)
		b.write(key, ls, sample{ms(0), 2})
		got := from.query("a", "m[5m]").requireComplete(t)
		require.Contains(t, got, `"1"`)
		require.Contains(t, got, `"2"`)
		to.Stop()
		require.Contains(t, from.query("a", "m").requireIncomplete(t), "missing "+to.Name)
	})
}
