package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// n2 misses a write every 20 seconds, so the quiet period that normally precedes a repair never
// occurs. It must still fetch each sample within about two minutes, and write at most one block in
// that time.
func TestAFlappingReplicaFetchesEveryTwoMinutes(t *testing.T) {
	for name, unreachable := range map[string]bool{"the coordinator responds": false, "the coordinator is unreachable at times": true} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				const step, steps, maxLagSteps = 20 * time.Second, 30, 7
				b := newTestCluster(t, 3)
				n2 := b.nodes[1]
				n2.healer.cfg.Settle = 30 * time.Second
				for i := range steps {
					b.write(i, time.Now(), 1, "n2")
					b.missing("n1", "n2", time.Now(), 2)
					b.down["n1"] = unreachable && i%5 == 4
					require.NoError(t, n2.healer.round(t.Context()))
					require.GreaterOrEqual(t, len(b.samples(n2)), i+1-maxLagSteps, "series after %s", time.Duration(i)*step)
					time.Sleep(step)
				}
				blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
				require.NoError(t, err)
				require.LessOrEqual(t, len(blocks), int(steps*step/(2*time.Minute)))
			})
		})
	}
}
