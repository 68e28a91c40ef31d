package repair

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// unrepaired leaves out the gaps that are reported only until the upload progress has passed them.
func unrepaired(gaps []*clusterpb.Gap) []*clusterpb.Gap {
	return slices.DeleteFunc(slices.Clone(gaps), (*clusterpb.Gap).GetFetched)
}

// losePower restarts all nodes after a simulated power failure, each with only some of the samples.
func (b *testCluster) losePower(from time.Time) {
	b.t.Helper()
	b.gaps = []tsdb.Gap{{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true}}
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

// All machines lost power, and the replicas have exchanged the surviving samples. Later n2's data
// directory is restored from a backup; n1 and n3 have all surviving samples.
func TestAStoreThatIsPutBackAfterAPowerCutOfAllLacksNothingForEver(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.losePower(from)
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
			require.Empty(t, unrepaired(p.healer.Gaps()))
		}
		n2 := b.nodes[1]
		require.NoError(t, n2.DB.Gaps().Declare(from, time.Now()))
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.gapAttempts)
		}
		b.requireCopies(series, 60)
		require.Empty(t, unrepaired(gapsByRing(b.State(), n2.DB.Gaps(), time.Now())))
	})
}

// After all nodes lost power, n1 has fetched the samples that survived on n2 and n3. n2 can therefore
// finish its repair from n1 alone, even though n3 has lost its disk since.
func TestOneReplicaThatHasFetchedWhatAPowerCutLeftIsEnoughForTheOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.losePower(time.Now().Add(-10 * time.Minute).Truncate(time.Minute))
		n1, n2 := b.nodes[0], b.nodes[1]
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		require.Empty(t, unrepaired(n1.healer.Gaps()))
		b.loseDisk(2, time.Now())
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.gapAttempts)
		}
		require.Equal(t, b.samples(n1), b.samples(n2))
		require.Empty(t, unrepaired(gapsByRing(b.State(), n2.DB.Gaps(), time.Now())))
	})
}

// When n3 loses its disk, n1 and n2 have all samples that survived a power failure of all machines.
func TestALostStoreIsBackfilledAfterAPowerCutOfAll(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.losePower(time.Now().Add(-10 * time.Minute).Truncate(time.Minute))
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
			require.Empty(t, unrepaired(p.healer.Gaps()))
		}
		b.loseDisk(2, time.Now())
		b.copyEpochs()
		b.requireRestored(60)
		for _, w := range b.nodes[2].marks.Answer(b.key) {
			require.NotEmpty(t, w.GetGaps(), "answers must still carry the warning")
			require.False(t, slices.ContainsFunc(w.GetGaps(), func(g *peerpb.Interval) bool { return !g.GetFetched() }), "%v", w)
		}
	})
}

// After a power failure, n3 is reachable before it has replayed its WALs.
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
		require.NotEmpty(t, unrepaired(n2.healer.Gaps()))
		starts = false
		for range 10 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		require.Empty(t, unrepaired(gapsByRing(b.State(), n2.DB.Gaps(), time.Now())))
	})
}

// All replicas lost power and have exchanged the surviving samples. An hour later only n2 loses
// power, and n1 and n3 have the samples that it lost.
func TestAnEarlierPowerCutOfAllKeepsNoLaterGapOpen(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, now := newTestCluster(t, 3), time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		shared := b.losePowerBefore(now, tsdb.Gap{Mint: now.UnixMilli(), Maxt: now.Add(time.Minute).UnixMilli(), PowerCut: true})
		for i := range series {
			b.write(i, now, 60, "n2")
		}
		n2 := b.nodes[1]
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.gapAttempts)
		}
		b.requireCopies(series, 60)
		require.Equal(t, []tsdb.Gap{shared}, n2.DB.Status(b.key).Gaps)
	})
}

// All replicas lost power an hour ago. Now n2 has missed samples that n1 has, and n3 is down.
func TestAnEarlierPowerCutOfAllHoldsUpNoMissedSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, now := newTestCluster(t, 3), time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.losePowerBefore(now)
		for i := range series {
			b.write(i, now, 60, "n2")
		}
		b.missing("n1", "n2", now, 2)
		b.down["n3"] = true
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		b.requireCopies(series, 60)
	})
}

// losePowerBefore restarts all nodes as if they had lost power an hour before now, and had then
// fetched the surviving samples from each other. The node n2 also reports the given time ranges as
// lost.
func (b *testCluster) losePowerBefore(now time.Time, n2 ...tsdb.Gap) (shared tsdb.Gap) {
	before := now.Add(-time.Hour)
	shared = tsdb.Gap{Mint: before.UnixMilli(), Maxt: before.Add(time.Minute).UnixMilli(), PowerCut: true, Fetched: true}
	nodes := b.nodes
	b.nodes = nil
	for _, p := range nodes {
		b.gaps = []tsdb.Gap{shared}
		if p.Name == "n2" {
			b.gaps = append(b.gaps, n2...)
		}
		b.start(p.Name)
	}
	return shared
}
