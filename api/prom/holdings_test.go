package prom

import (
	"cmp"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

// testHoldings implements history.Holdings.
type testHoldings struct {
	expiredMs int64
	missed    bool
}

func (h *testHoldings) Missed(*catalogue.Block) bool { return h.missed }

func (h *testHoldings) ExpiredBefore(tsdb.Key) int64 { return cmp.Or(h.expiredMs, math.MinInt64) }

func TestBlocksWithinTheRetentionAreReadOnlyIfTheMembersLackThem(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		g := apitest.NewGateway(t, blockOf("a", ownCluster, seriesAt("", 5*oneDay, 3*oneDay)))
		b := newCluster(t, 3, g)
		b.bucket.record(b.AddTenant("a"), g.Blocks()...)
		const count = "sum(count_over_time(m[7d])) or vector(0)"
		requireValue(t, b.members[0], "a", count, 0)
		b.bucket.holdings = testHoldings{expiredMs: ms(2 * oneDay)}
		requireValue(t, b.members[0], "a", count, 2)
		require.Empty(t, b.members[0].query("a", "m[1d]").Infos)
		b.bucket.holdings = testHoldings{missed: true}
		requireValue(t, b.members[0], "a", count, 2)
	})
}
