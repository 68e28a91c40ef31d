package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// After each change of shards, new series reach the new replicas before the steady series do.
func TestTheSeriesLimitRefusesOnlyNewSeriesWhileShardsChange(t *testing.T) {
	const limit, steady = 400, 380
	for _, nodes := range []int{3, 7} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, nodes, 3, 32, func(c *server.Config) { c.ChunkFileBytes = 1 << 16 })
				floods := 0
				flood := func(tenant string) {
					floods++
					b.verdict(0, tenant, snappy.Encode(nil, body(batch(fmt.Sprint("junk", floods), 3*limit, time.Now().UnixMilli())...)))
				}
				scrape := func(tenant string, through int) {
					status, text := b.verdict(through, tenant, snappy.Encode(nil, body(batch("steady", steady, time.Now().UnixMilli())...)))
					require.Equal(t, http.StatusNoContent, status, text)
				}
				tenants := []string{"full", "below"}
				for _, tenant := range tenants {
					b.cli(0, "tenant", "create", tenant, "--shards", "1", "--active-series", fmt.Sprint(limit))
					scrape(tenant, 0)
				}
				flood("full")
				total := func(tenant string) float64 { return b.query(0, "-t", tenant, `count({job="test"})`)["{}"] }
				var below []float64
				for round, shards := range []string{"16", "2", "all"} {
					for _, tenant := range tenants {
						b.cli(0, "tenant", "set", tenant, "--shards", shards)
						time.Sleep(time.Second)
						flood(tenant)
						if round == 0 && nodes > 3 { // the former replicas free the moved series
							for i, n := range b.nodes {
								_, err := n.node.TSDB.EvictMoved(t.Context(), b.keyOf(i, tenant), 0, func(uint64) bool { return tenant == "full" })
								require.NoError(t, err)
							}
						}
						scrape(tenant, 1)
					}
					below = append(below, total("below"))
				}
				require.EqualValues(t, limit, total("full"))
				require.Equal(t, below[0], below[2], "only the first change lets the tenant exceed its limit")

				b.stop(2)
				time.Sleep(10 * time.Second)
				for _, tenant := range tenants {
					scrape(tenant, 0)
				}
				b.cli(0, "tenant", "set", "full", "--active-series", fmt.Sprint(10*limit))
				time.Sleep(time.Second)
				b.write(0, "full", batch("wanted", limit, time.Now().UnixMilli())...)
			})
		})
	}
}
