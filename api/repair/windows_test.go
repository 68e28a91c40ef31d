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

// n3 was away for more than a window, and nobody has noted it. It has the highest number, so the
// others compare themselves with it, and find nothing where it has nothing.
func TestAWindowThatOneStoreLacksCompletelyIsFound(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n3")
		}
		for range 4 { // windows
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

// lateWriter lets a late sample arrive after each digest that it has answered.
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

// A sender works through its backlog while a window is compared. All replicas get its samples.
func TestLateSamplesUnderWayAreNoDifference(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := inClosedWindow()
		var written atomic.Int64
		n1, n2 := b.nodes[0], b.nodes[1]
		b.serve(n2, lateWriter{b.server(n2), func() {
			if n := written.Add(1); n < comparisons {
				b.write(int(n), from, 1)
			}
		}})
		finished, err := n1.healer.compareWindow(t.Context(), b.State(), peer{node: "n2", store: n2.Store}, from.UnixMilli()/(2*time.Hour).Milliseconds())
		require.NoError(t, err)
		require.True(t, finished)
		require.EqualValues(t, comparisons, written.Load())
		require.Empty(t, n1.missed.Stores())
	})
}

// With many series some slots of each window are compared, in turn. A small ring has fewer slots than
// turns.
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

// The node that has compared a window dies before the other store has asked for its notes.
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
			for range 4 { // windows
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

// All who knew what n2 missed are killed before it has asked them.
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
		require.NoError(t, n1.healer.remember())
		b.restart(n1)
		n1.healer.recall()
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		b.requireCopies(series, 60)
		require.Empty(t, n1.missed.Stores())
		require.NoError(t, n1.healer.remember())
		b.restart(n1)
		n1.healer.recall()
		require.Empty(t, n1.missed.Stores(), "they were fetched")
	})
}

// n2 has missed late samples of a window that was compared before, and the node that knew of it is
// lost for good.
func TestWindowsAreComparedAgainAfterAMemberIsLost(t *testing.T) {
	for _, lost := range []string{"n1", "n3"} {
		t.Run(lost, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				check := func() {
					for range 4 { // windows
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

// One node was away. The stores that missed nothing get no note, whichever store compares.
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

// In one minute n1 and n2 each lack samples of the other. The digests show only the larger shortage.
func TestAShortageBehindALargerOneIsFound(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart %t", restart), func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				b.away["n3"] = true
				b.nodes = b.nodes[:2]
				b.write(0, inClosedWindow(), 10, "n1")
				b.write(1, inClosedWindow(), 30, "n2")
				for range 2 {
					b.checkAllWindows()
					for _, p := range b.nodes {
						if restart {
							b.restart(p)
							p.healer.recall()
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

// Only n2 has an unacknowledged sample, which n3 does not fetch because it needs only one source. The
// difference remains, and must not keep later windows from being compared.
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
		require.GreaterOrEqual(t, n2.healer.memory.Newest[n3.Store], inClosedWindow().UnixMilli()/(2*time.Hour).Milliseconds())
	})
}
