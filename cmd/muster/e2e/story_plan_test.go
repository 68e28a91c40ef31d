package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAPlanForetellsTheSeriesThatComeAnew checks that `ring plan` predicts, from the existing
// nodes' reports, how many series a joining node will receive.
func TestAPlanForetellsTheSeriesThatComeAnew(t *testing.T) {
	t.Parallel()
	onCluster(t, planForetellsSeries)
}

func planForetellsSeries(t *testing.T, b *bed) {
	tenants := map[string]int{"large": 1500, "small": 300, "tiny": 5}
	total := 0
	write := func(at int64) {
		for tenant, n := range tenants {
			b.write(len(tenant)%3, tenant, batch("m", n, at)...)
		}
	}
	now := time.Now().UnixMilli()
	write(now)
	for tenant, n := range tenants {
		total += n
		b.assertPlacement(tenant, n)
	}
	joins := fmt.Sprintf("n%d", len(b.nodes)+1)
	testkit.Eventually(b.t, "the members have told of their series", func() error {
		told := 0 // sum the series counts from the nodes' heartbeats, which a new leader may not have received yet
		for _, h := range b.nodes[0].node.Cluster.Health() {
			told += int(h.GetReport().GetSeries())
		}
		if told != 3*total {
			return fmt.Errorf("%d series, want %d", told, 3*total)
		}
		return nil
	})
	var plan admin.Plan
	require.NoError(t, json.Unmarshal([]byte(b.cli(0, "ring", "plan", "--add", joins, "-o", "json")), &plan))
	b.grow()
	b.settle()
	write(now + 1000)
	last, came := len(b.nodes)-1, 0
	for tenant := range tenants {
		testkit.Eventually(b.t, joins+" has its series of "+tenant, func() error {
			owned := 0
			st := b.nodes[last].node.Cluster.State()
			for _, s := range batch("m", tenants[tenant], now) {
				for _, i := range b.owners(st.RouteOf(tenant), tenant, s.labels) {
					if i == last {
						owned++
					}
				}
			}
			if got := b.seriesOn(last, tenant); got != owned {
				return fmt.Errorf("%d, want %d", got, owned)
			}
			return nil
		})
		came += b.seriesOn(last, tenant)
	}
	t.Logf("foretold %d, came %d", plan.NewSeries, came)
	require.InEpsilon(t, came, plan.NewSeries, 0.1)
	for _, n := range plan.Nodes {
		if n.Name != joins {
			require.Zero(t, n.NewSeries, n.Name)
		}
	}
}
