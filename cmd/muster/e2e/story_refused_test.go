package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAReplicaAtItsLimitGetsWhatTheOthersTook checks that repair delivers a sample that one replica
// refused and the others stored. After outages of n1 and n2, n3 has twice as many series in memory as
// they do, so only n3 reaches the series limit and refuses a new series.
//
// The sample is old enough that the time range of its TSDB block has already ended. n3 compares such
// time ranges with the other replicas only once per block duration and after a restart, so the test
// restarts it.
func TestAReplicaAtItsLimitGetsWhatTheOthersTook(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 3, 3, func(c *server.Config) { c.RepairSettle = time.Second })
		b.cli(0, "tenant", "create", "a")
		now := time.Now()
		for i := range 2 {
			b.stop(i)
			b.write(2, "a", batch(fmt.Sprintf("without_n%d", i+1), 100, now.UnixMilli())...)
			b.start(i)
			b.settle()
		}
		b.reachesAll(2)
		b.cli(0, "tenant", "set", "a", "--active-series", "150")
		one := batch("new", 1, now.Add(-5*time.Hour).UnixMilli())
		b.write(2, "a", one...)
		name := one[0].labels.String()
		require.Equal(t, 200, b.seriesOn(2, "a"), "n3 has refused it")

		b.stop(2)
		b.start(2)
		b.settle()
		testkit.Eventually(b.t, "n3 has the sample", func() error {
			if n := b.held(2, "a")[name]; n != 1 {
				return fmt.Errorf("it has %d of %s", n, name)
			}
			return nil
		})
	})
}
