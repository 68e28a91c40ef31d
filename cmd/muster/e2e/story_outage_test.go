package e2e

import (
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestTheBacklogOfANightIsTaken sends twelve hours of old samples, as senders do after an outage,
// alongside current samples. Halfway through, the old samples are written to blocks and a node
// restarts.
func TestTheBacklogOfANightIsTaken(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		const steps, each = 144, 4 // 144 timestamps five minutes apart, sent four per request
		now := time.Now()
		at := func(step int) int64 { return now.Add(time.Duration(step-steps) * 5 * time.Minute).UnixMilli() }
		b.write(0, "night", batch("live", 3, now.UnixMilli())...)
		for step := 0; step < steps; step += each {
			var late []sample
			for i := range each {
				late = append(late, batch("late", 40, at(step+i))...)
			}
			b.write(step/each%len(b.nodes), "night", late...)
			b.write(0, "night", batch("live", 3, time.Now().UnixMilli())...)
			if step == steps/2 {
				for i := range b.nodes {
					b.cutTenant(i, "night")
				}
				last := len(b.nodes) - 1
				b.stop(last)
				b.start(last)
			}
		}
		testkit.Eventually(b.t, "the node that started anew has opened the tenant", func() error {
			last := b.nodes[len(b.nodes)-1].node
			q, err := last.TSDB.ChunkQuerier(b.key(len(b.nodes)-1, "night"), 0, 1)
			if err != nil {
				return err
			}
			return q.Close()
		})
		for i := range b.nodes {
			got := b.query(i, "-t", "night", "sum(count_over_time(late[13h]))")
			require.Equal(t, map[string]float64{"{}": 40 * steps}, got)
		}
	})
}

// cutTenant compacts a tenant's entire head on node i into blocks.
func (b *bed) cutTenant(i int, tenant string) {
	b.t.Helper()
	require.NoError(b.t, b.nodes[i].node.TSDB.Cut(b.t.Context(), b.key(i, tenant)))
}

// TestALowerFutureWindowStopsNobody lowers future_window while a sample almost a day in the future
// is stored. Current samples must still be accepted.
func TestALowerFutureWindowStopsNobody(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "ahead", "--future-window", "24h")
		up := labels.FromStrings("__name__", "up")
		b.write(0, "ahead", sample{up, time.Now().Add(23 * time.Hour).UnixMilli(), 1})
		b.cli(0, "tenant", "set", "ahead", "--future-window", "10m")
		now := time.Now()
		b.write(0, "ahead", sample{up, now.UnixMilli(), 2})
		got := b.query(0, "-t", "ahead", "--time", strconv.FormatInt(now.Unix()+1, 10), "up")
		require.Len(t, got, 1)
		for _, v := range got {
			require.InDelta(t, 2, v, 0)
		}
	})
}
