package repair

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// n3 was down for more than a block time range, and no node recorded the writes that it missed. It
// has the highest store number, so the other nodes run the comparison, and its digests for that
// range are empty.
func TestAWindowThatOneStoreLacksCompletelyIsFound(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n3")
		}
		for range 4 { // each checkWindows call compares one block time range
			for _, p := range b.nodes {
				require.NoError(t, p.healer.checkWindows(t.Context()))
			}
		}
		for _, p := range b.nodes {
			require.NoError(t, p.healer.round(t.Context()))
		}
		b.requireCopies(series, 60)
	})
}

// lateWriter is a Repair server that writes a late sample each time it has computed a digest.
type lateWriter struct {
	*Server
	write func()
}

func (s lateWriter) Digests(req *peerpb.DigestsRequest, to peerpb.Repair_DigestsServer) error {
	return s.Server.Digests(req, beforeSend{to, s.write})
}

type beforeSend struct {
	peerpb.Repair_DigestsServer
	do func()
}

func (s beforeSend) Send(d *peerpb.TenantDigest) error {
	s.do()
	return s.Repair_DigestsServer.Send(d)
}

// A sender catches up on its backlog while a window is being compared. All replicas receive its
// samples.
func TestLateSamplesUnderWayAreNoDifference(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := inClosedWindow()
		var written atomic.Int64
		n1, n2 := b.nodes[0], b.nodes[1]
		b.serve(n2, lateWriter{b.server(n2), func() {
			if n := written.Add(1); n < maxComparisons {
				b.write(int(n), from, 1)
			}
		}})
		finished, err := n1.healer.compareWindow(t.Context(), b.State(), peer{node: "n2", store: n2.Store}, from.UnixMilli()/(2*time.Hour).Milliseconds())
		require.NoError(t, err)
		require.True(t, finished)
		require.EqualValues(t, maxComparisons, written.Load())
		require.Empty(t, n1.missed.Stores())
	})
}

// With many series, replicas compare only a rotating subset of the slots for each block time range.
// A small ring has fewer slots than there are subsets.
func TestEachWindowOfASmallRingIsCompared(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOf(t, 3, 1)
		b.write(1, time.Now().Add(-4*time.Hour).Truncate(2*time.Hour).Add(time.Minute), 60, "n2")
		n1 := b.nodes[0]
		n1.healer.cfg.Series = func() int64 { return 1e6 }
		for range 5 {
			require.NoError(t, n1.healer.checkWindows(t.Context()))
		}
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		b.requireCopies(1, 60)
	})
}

// A node finds that another store is missing samples, but dies before that store has requested the
// list of minutes to repair.
func TestADifferenceIsFoundAgainAfterARestart(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
			b.write(i, from.Add(time.Minute), 60)
		}
		check := func() {
			for range 4 { // each checkWindows call compares one block time range
				for _, p := range b.nodes {
					require.NoError(t, p.healer.checkWindows(t.Context()))
				}
			}
		}
		check()
		for _, p := range b.nodes {
			b.restart(p)
		}
		check()
		for _, p := range b.nodes {
			require.NoError(t, p.healer.round(t.Context()))
		}
		b.requireCopies(series, 120)
	})
}

// All nodes that recorded which writes n2 missed are killed before n2 has requested these records.
func TestNotesSurviveARestart(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		b.missing("n1", "n2", from, 2)
		n1 := b.nodes[0]
		require.NoError(t, n1.healer.saveState())
		b.restart(n1)
		n1.healer.loadState()
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		b.requireCopies(series, 60)
		require.Empty(t, n1.missed.Stores())
		require.NoError(t, n1.healer.saveState())
		b.restart(n1)
		n1.healer.loadState()
		require.Empty(t, n1.missed.Stores(), "they were fetched")
	})
}

// n2 missed late samples in a window that had already been compared, and the node that recorded the
// miss is lost permanently.
func TestWindowsAreComparedAgainAfterAMemberIsLost(t *testing.T) {
	for _, lost := range []string{"n1", "n3"} {
		t.Run(lost, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				check := func() {
					for range 4 { // each checkWindows call compares one block time range
						for _, p := range b.nodes {
							require.NoError(t, p.healer.checkWindows(t.Context()))
						}
					}
				}
				check()
				late := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
				for i := range series {
					b.write(i, late, 60, "n2")
				}
				b.Apply(&clusterpb.RemoveMember{Name: lost, Force: true})
				b.nodes = slices.DeleteFunc(b.nodes, func(p *testNode) bool { return p.Name == lost })
				for _, p := range b.nodes {
					b.restart(p)
				}
				check()
				for _, p := range b.nodes {
					require.NoError(t, p.healer.round(t.Context()))
					require.Len(t, b.samples(p), series, p.Name)
				}
			})
		})
	}
}

// One node was down. No repair is queued for the other stores, regardless of which store runs the
// comparison.
func TestOnlyTheStoreThatLacksSamplesIsNoted(t *testing.T) {
	for i, absent := range []string{"n1", "n3"} {
		t.Run(absent, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				lacking := b.nodes[2*i]
				b.write(0, inClosedWindow(), 30)
				b.write(1, inClosedWindow(), 90, absent)
				b.checkAllWindows()
				noted := map[ring.Store]int{}
				for _, p := range b.nodes {
					maps.Copy(noted, p.missed.Stores())
				}
				require.Equal(t, []ring.Store{lacking.Store}, slices.Collect(maps.Keys(noted)))

				require.NoError(t, lacking.healer.round(t.Context()))
				b.checkAllWindows()
				for _, p := range b.nodes {
					require.Empty(t, p.missed.Stores(), p.Name)
					require.Equal(t, map[string]int{"000": 30, "001": 90}, b.samples(p), p.Name)
				}
			})
		})
	}
}

// In the same minute, n1 and n2 are each missing samples that the other has. Comparing sample
// counts reveals only the store that is missing more.
func TestAShortageBehindALargerOneIsFound(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart %t", restart), func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				b.down["n3"] = true
				b.nodes = b.nodes[:2]
				b.write(0, inClosedWindow(), 10, "n1")
				b.write(1, inClosedWindow(), 30, "n2")
				for range 2 {
					b.checkAllWindows()
					for _, p := range b.nodes {
						if restart {
							b.restart(p)
							p.healer.loadState()
						}
					}
					for _, p := range b.nodes {
						require.NoError(t, p.healer.round(t.Context()))
					}
				}
				for _, p := range b.nodes {
					require.Equal(t, map[string]int{"000": 10, "001": 30}, b.samples(p), p.Name)
				}
			})
		})
	}
}

// Only n2 has an unacknowledged sample, which n3 does not fetch because it repairs from only one
// other replica. The difference remains, and must not block the comparison of later time ranges.
func TestALastingDifferenceDoesNotStopTheCheck(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, n3 := b.nodes[1], b.nodes[2]
		b.write(0, inClosedWindow(), 1, "n1", "n3")
		for range 8 {
			require.NoError(t, n2.healer.checkWindows(t.Context()))
			require.NoError(t, n3.healer.round(t.Context()))
		}
		require.GreaterOrEqual(t, n2.healer.persisted.Newest[n3.Store], inClosedWindow().UnixMilli()/(2*time.Hour).Milliseconds())
	})
}
