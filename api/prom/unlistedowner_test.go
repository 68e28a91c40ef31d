package prom

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func TestAnUnlistedCompactionHidesNoHistoryOfARecreatedTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		older, newer := blockOf("a", ownCluster, seriesAt("", 40*oneDay)), blockOf("a", ownCluster, seriesAt("", 30*oneDay))
		g := apitest.NewGateway(t, older, newer)
		b := gatewayCluster(t, 3, g)
		_, current := b.recreate(oneDay)
		b.bucket.inventory.Uploads.Store += "-import"
		b.bucket.record(current, older, newer)
		compact := func(inputs ...apitest.Block) {
			output := blockOf("a", ownCluster)
			for _, in := range inputs {
				output.Series, output.Sources = append(output.Series, in.Series...), append(output.Sources, in.ID)
			}
			b.bucket.upload(output)
			g.SetBlocks(output)
		}
		m := b.members[0]
		requireValue(t, m, "a", countAll, 2)
		compact(older, newer)
		requireValue(t, m, "a", countAll, 2)
		requireValue(t, m, "a", "sum(count_over_time(m[35d]))", 1)

		compact(older, newer, blockOf("a", "n1", seriesAt("secret x", 30*oneDay)))
		got := m.query("a", "m[50d]")
		got.requireWarning(t, "a deleted tenant was also named a")
		require.NotContains(t, string(got.Data), "secret")
	})
}
