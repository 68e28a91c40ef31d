package repair

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// losePower starts all nodes anew after a power cut, with a part of the samples on each.
func (b *testCluster) losePower(from time.Time) {
	b.t.Helper()
	b.gaps = []tsdb.Interval{{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true}}
	nodes := b.nodes
	b.nodes = nil
	for _, p := range nodes {
		b.start(p.Name)
	}
	b.gaps = nil
	for i := range series {
		b.write(i, from, 60, b.nodes[i%len(b.nodes)].Name)
	}
}

// All machines lost power, and all replicas have shared what was left. Later the directory of n2 is put
// back: n1 and n3 have all that there is.
func TestAStoreThatIsPutBackAfterAPowerCutOfAllLacksNothingForEver(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.losePower(from)
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
			require.Empty(t, p.healer.Gaps())
		}
		n2 := b.nodes[1]
		require.NoError(t, n2.DB.Gaps().Declare(from, time.Now()))
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.tried)
		}
		b.requireCopies(series, 60)
		require.Empty(t, gapsByRing(b.State(), n2.DB.Gaps(), time.Now()))
	})
}

// n1 has fetched what n2 and n3 had left. So n2 has everything when it has what n1 has, although n3 is
// lost meanwhile.
func TestOneReplicaThatHasFetchedWhatAPowerCutLeftIsEnoughForTheOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.losePower(time.Now().Add(-10 * time.Minute).Truncate(time.Minute))
		n1, n2 := b.nodes[0], b.nodes[1]
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		require.Empty(t, n1.healer.Gaps())
		b.loseDisk(2, time.Now())
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.tried)
		}
		require.Equal(t, b.samples(n1), b.samples(n2))
		require.Empty(t, gapsByRing(b.State(), n2.DB.Gaps(), time.Now()))
	})
}

// n1 and n2 have all that a power cut of all machines left when n3 loses its disk.
func TestALostStoreIsBackfilledAfterAPowerCutOfAll(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.losePower(time.Now().Add(-10 * time.Minute).Truncate(time.Minute))
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
			require.Empty(t, p.healer.Gaps())
		}
		b.loseDisk(2, time.Now())
		b.backfill()
		b.requireRestored(60)
		for _, w := range b.nodes[2].marks.Answer(b.key) {
			require.NotEmpty(t, w.GetGaps(), "answers must still carry the warning")
			require.False(t, slices.ContainsFunc(w.GetGaps(), func(g *peerpb.Interval) bool { return !g.GetFetched() }), "%v", w)
		}
	})
}

// After a power cut n3 is heard before it has read its logs.
func TestAGapEndsOnceTheOthersHaveReadTheirLogs(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.losePower(time.Now().Add(-10 * time.Minute).Truncate(time.Minute))
		n2, starts := b.nodes[1], true
		b.onDigests(b.nodes[2], func(time.Time) error {
			if starts {
				return tsdb.ErrNotReady
			}
			return nil
		})
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		require.NotEmpty(t, n2.healer.Gaps())
		starts = false
		for range 10 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		require.Empty(t, gapsByRing(b.State(), n2.DB.Gaps(), time.Now()))
	})
}

// All replicas lost power, and have shared what was left. An hour later n2 loses power alone:
// n1 and n3 have what it loses.
func TestAnEarlierPowerCutOfAllKeepsNoLaterGapOpen(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, now := newTestCluster(t, 3), time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		shared := b.losePowerBefore(now, tsdb.Interval{Mint: now.UnixMilli(), Maxt: now.Add(time.Minute).UnixMilli(), PowerCut: true})
		for i := range series {
			b.write(i, now, 60, "n2")
		}
		n2 := b.nodes[1]
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.tried)
		}
		b.requireCopies(series, 60)
		require.Equal(t, []tsdb.Interval{shared}, n2.DB.Status(b.key).Gaps)
	})
}

// The same, and n2 has missed something. n1 has it, and n3 is away.
func TestAnEarlierPowerCutOfAllHoldsUpNoMissedSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, now := newTestCluster(t, 3), time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.losePowerBefore(now)
		for i := range series {
			b.write(i, now, 60, "n2")
		}
		b.missing("n1", "n2", now, 2)
		b.away["n3"] = true
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		b.requireCopies(series, 60)
	})
}

// losePowerBefore starts all nodes anew, which have shared what a power cut left an hour before a time.
// n2 has some gaps more.
func (b *testCluster) losePowerBefore(now time.Time, n2 ...tsdb.Interval) (shared tsdb.Interval) {
	before := now.Add(-time.Hour)
	shared = tsdb.Interval{Mint: before.UnixMilli(), Maxt: before.Add(time.Minute).UnixMilli(), PowerCut: true, Fetched: true}
	nodes := b.nodes
	b.nodes = nil
	for _, p := range nodes {
		b.gaps = []tsdb.Interval{shared}
		if p.Name == "n2" {
			b.gaps = append(b.gaps, n2...)
		}
		b.start(p.Name)
	}
	return shared
}
