package repair

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// inClosedWindow returns the start of the second minute of a block time range that is old enough to
// be compacted.
func inClosedWindow() time.Time {
	return time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
}

// checkAllWindows makes every node compare all closed windows.
func (b *testCluster) checkAllWindows() {
	b.t.Helper()
	for range 4 { // each checkWindows call compares one block time range
		for _, p := range b.nodes {
			require.NoError(b.t, p.healer.checkWindows(b.t.Context()))
		}
	}
}

// n1's slots moved to n4 an hour ago. Then n2 and n4 acknowledged late samples that n3 missed, and
// the coordinator died. n2 finds the difference and asks n3 to repair the samples' block time
// range, during which n1 was still a replica.
func TestLateSamplesThatAnotherNodeFindsMissingAreFetchedAfterAMove(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.moveToN4(time.Now().Add(-time.Hour))
		for i := range series {
			b.write(i, inClosedWindow(), 30, "n3")
		}
		b.checkAllWindows()
		require.Contains(t, b.nodes[1].missed.Stores(), b.nodes[2].Store, "n2 has found it")
		for range 2 {
			for _, p := range b.nodes {
				require.NoError(t, p.healer.round(t.Context()))
			}
			b.checkAllWindows()
		}
		require.Len(t, b.samples(b.nodes[2]), series, "notes that are left: %v", b.nodes[1].missed.Stores())
	})
}

// n1 and n2 acknowledged late samples that n3 missed. In a power failure, n1 then lost both the
// samples and its record that n3 missed them. The loss that n1 reports covers the time of the
// write, not the samples' timestamps.
func TestLateSamplesThatAnotherNodeFindsMissingAreFetchedAfterAPowerCut(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n3 := b.nodes[0], b.nodes[2]
		for i := range series {
			b.write(i, inClosedWindow(), 30, "n1", "n3")
		}
		require.NoError(t, n1.DB.Gaps().Declare(time.Now().Add(-time.Minute), time.Now()))
		b.checkAllWindows()
		require.NoError(t, n3.healer.round(t.Context()))
		for range 2 {
			for _, p := range b.nodes {
				require.NoError(t, p.healer.round(t.Context()))
			}
			b.checkAllWindows()
		}
		require.Len(t, b.samples(n1), series)
		require.Len(t, b.samples(n3), series)
	})
}

// n3 is missing samples in one minute, and no coordinator recorded the miss. While the window is
// being compared, a sender delivers other late samples for that minute to all replicas, and then
// stops.
func TestALackIsFoundInAMinuteThatGetsLateSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n3, from := b.nodes[2], inClosedWindow()
		for i := range series {
			b.write(i, from, 30, "n3")
		}
		var late atomic.Int64
		b.serve(n3, lateWriter{b.server(n3), func() { b.write(series+int(late.Add(1)), from, 1) }})
		b.checkAllWindows()
		b.serve(n3, b.server(n3))
		b.checkAllWindows()
		require.NoError(t, n3.healer.round(t.Context()))
		require.Len(t, b.samples(n3), len(b.samples(b.nodes[0])))
	})
}
