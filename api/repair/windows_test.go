package repair

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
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
		b.serve(n2, lateWriter{NewServer(b.State, n2.DB, n2.missed, n2.kept), func() {
			if n := written.Add(1); n < comparisons {
				b.write(int(n), from, 1)
			}
		}})
		require.NoError(t, n1.healer.compareWindow(t.Context(), b.State(), peer{node: "n2", store: n2.Store}, from.UnixMilli()/(2*time.Hour).Milliseconds()))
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
