package prom

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// All replicas have the acknowledged value. One of them compacts its head to free memory, and a second
// sender then writes another value for the same timestamp, which a quorum refuses.
func TestARefusedValueIsNotReturnedAfterACompactionForMemory(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key, at := b.AddTenant("a"), time.Now().UnixMilli()-1000 // recent by the clock of the TSDB
		b.write(key, disputedSeries, sample{at, 5})
		require.Positive(t, b.members[0].DB.Relief().CompactInOrder(t.Context(), 0))

		refused := apitest.Series{Labels: disputedSeries, Samples: []apitest.Sample{{T: at, V: 9}}}
		b.members[0].Append(key, refused)
		for _, m := range b.members[1:] {
			require.Equal(t, []tsdb.Outcome{tsdb.Conflict}, m.Append(key, refused))
		}
		for _, m := range b.members {
			require.Contains(t, m.query("a", "m", "time", fmt.Sprint(time.Now().Unix())).requireComplete(t), `"5"`, "asked at %s", m.Name)
		}
	})
}
