package stats

import (
	"context"
	"encoding/json"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

var unknown = math.NaN()

// node runs the History of a single-node cluster, with statistics that the test controls.
type node struct {
	*History
	mu    sync.Mutex
	now   Reading
	ahead time.Duration // how far the cluster's time is ahead of the node's clock
}

func startNode(t *testing.T, file string) (n *node, stop func()) {
	t.Helper()
	n = &node{now: Reading{Copies: 1}}
	cluster := statetest.New(t, time.Now, nil)
	n.History = New(Config{
		Members:     fanout.New(fanout.Config{Self: "n1", State: cluster.State, Health: func() []*clusterpb.Health { return nil }}),
		Now:         func() time.Time { n.mu.Lock(); defer n.mu.Unlock(); return time.Now().Add(n.ahead) },
		Read:        func() Reading { n.mu.Lock(); defer n.mu.Unlock(); return n.now },
		WriteBounds: []float64{.1, 1}, File: file,
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- n.Run(ctx) }()
	synctest.Wait()
	return n, func() { cancel(); require.NoError(t, <-ended) }
}

// step changes the node's statistics and waits until they have been recorded.
func (n *node) step(change func(*Reading)) {
	n.mu.Lock()
	change(&n.now)
	n.mu.Unlock()
	time.Sleep(Step)
	synctest.Wait()
}

func (n *node) answer(since time.Time, nodes bool) Answer {
	return n.Answer(context.Background(), since, nodes)
}

// same requires two lists to be equal, treating NaN as equal to NaN.
func same(t *testing.T, want, got List) {
	t.Helper()
	require.Len(t, got, len(want), "%v", got)
	for k := range want {
		if math.IsNaN(want[k]) {
			require.True(t, math.IsNaN(got[k]), "%v, want %v", got, want)
		} else {
			require.InEpsilon(t, 1+want[k], 1+got[k], 1e-6, "%v, want %v", got, want)
		}
	}
}

func TestCountersBecomeRatesAndGaugesStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(3 * time.Second) // start between two recording times, which are ten seconds apart
		n, stop := startNode(t, "")
		defer stop()
		began := time.Now()
		require.Empty(t, n.answer(time.Time{}, false).Cluster.Samples)
		n.step(func(r *Reading) {
			r.Acknowledged, r.Series, r.Copies, r.Late, r.CPUSeconds, r.MemoryBytes = 1000, 600, 3, 60, 5, 1<<20
			r.Writes = []uint64{990, 0, 0}
		})
		n.step(func(r *Reading) { r.Acknowledged, r.Refused, r.Series, r.MemoryBytes = 1500, 20, 900, unknown })

		a := n.answer(time.Time{}, true)
		require.Equal(t, 10, a.StepSeconds)
		require.Equal(t, began.Add(-3*time.Second+2*Step).UnixMilli(), a.EndMS, "points are at multiples of a step")
		same(t, List{100, 50}, a.Cluster.Samples)
		same(t, List{0, 2}, a.Cluster.Refused)
		same(t, List{2, 0}, a.Cluster.Late) // late samples are divided by the number of replicas
		same(t, List{200, 300}, a.Cluster.Series)
		same(t, List{.099, unknown}, a.Cluster.WriteP99)
		same(t, List{600, 900}, a.Nodes["n1"].Series)
		same(t, List{.5, 0}, a.Nodes["n1"].CPU)
		same(t, List{1 << 20, unknown}, a.Nodes["n1"].Memory)

		a = n.answer(time.UnixMilli(a.EndMS-1), false)
		same(t, List{50}, a.Cluster.Samples)
		require.Nil(t, a.Nodes)
		require.Empty(t, n.answer(time.UnixMilli(a.EndMS), false).Cluster.Samples)
	})
}

func TestASlowWriteCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := startNode(t, "")
		defer stop()
		n.step(func(r *Reading) { r.Writes = []uint64{999, 0, 1} })
		n.step(func(r *Reading) { r.Writes = []uint64{1999, 0, 1} })
		n.step(func(r *Reading) { r.Writes = []uint64{1999, 0, 9} })
		same(t, List{.099 / .999, .099, 1}, n.answer(time.Time{}, false).Cluster.WriteP99)
	})
}

// A node learns the cluster's time only some time after it starts, so its time can jump.
func TestRatesAreOfTheTimeThatPassed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := startNode(t, "")
		defer stop()
		write := func(r *Reading) { r.Acknowledged += 1000 }
		n.step(write)
		n.mu.Lock()
		n.ahead = -2 * Step
		n.mu.Unlock()
		for range 4 {
			n.step(write)
		}
		same(t, List{100, 100, 100}, n.answer(time.Time{}, false).Cluster.Samples)
	})
}

func TestAnHourIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := startNode(t, "")
		defer stop()
		for k := range points + 7 {
			n.step(func(r *Reading) { r.Series = float64(k) })
		}
		got := n.answer(time.Time{}, false).Cluster.Series
		require.Len(t, got, points)
		require.Equal(t, []float64{7, points + 6}, []float64{got[0], got[points-1]})
	})
}

// A restarted node has no statistics for its downtime, and its earlier statistics are preserved.
func TestARestartKeepsThePoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "history.json")
		n, stop := startNode(t, file)
		n.step(func(r *Reading) { r.Acknowledged = 10 })
		n.step(func(r *Reading) { r.Acknowledged = 30 })
		stop()
		time.Sleep(2 * Step)
		n, stop = startNode(t, file)
		n.step(func(r *Reading) { r.Acknowledged = 50 })
		same(t, List{1, 2, unknown, unknown, 5}, n.answer(time.Time{}, false).Cluster.Samples)
		stop()

		time.Sleep(points * Step)
		n, stop = startNode(t, file)
		defer stop()
		n.step(func(r *Reading) { r.Acknowledged = 10 })
		same(t, List{1}, n.answer(time.Time{}, false).Cluster.Samples)
	})
}

// pointsOf returns the response of a member that recorded the given series counts, one per step.
func pointsOf(end int64, series ...float64) Points {
	r := newRing(statisticsOf([]float64{.1, 1}))
	r.begin(end-int64(len(series)), Reading{})
	now := Reading{Copies: 1, Writes: make([]uint64, 3)}
	for k, v := range series {
		now.Series = v
		now.Writes = slices.Clone(now.Writes)
		now.Writes[k%2] += uint64(v)
		r.record(end-int64(len(series)-k-1), now)
	}
	return r.after(0, true)
}

func TestMembersAreMergedByTime(t *testing.T) {
	const end = 1000
	answers := []fanout.Response[Points]{
		{Node: "n1", Body: pointsOf(end, 1, 2, 3, 4)},
		{Node: "n2", Body: pointsOf(end, 10)},         // n2 joined just now and has only one data point
		{Node: "n3", Body: pointsOf(end-1, 100, 200)}, // n3 has not recorded the newest data point yet
		{Node: "n4", Body: pointsOf(end-50, 7)},       // n4's clock is far behind
		{Node: "n5", Body: Points{End: end, Lists: map[string][]byte{distinct: make([]byte, 4), held: make([]byte, 3)}}},
		{Node: "n6", Body: Points{End: end}}, // n6 has recorded no statistics
	}
	a := merge(answers, end-10, end, true, []float64{.1, 1})
	require.Equal(t, []string{"n5"}, a.Missing)
	require.EqualValues(t, (end-1)*10_000, a.EndMS)
	same(t, List{unknown, unknown, unknown, unknown, unknown, unknown, 1, 102, 203}, a.Cluster.Series)
	same(t, List{unknown, unknown, unknown, unknown, unknown, unknown, 1, 2, 3}, a.Nodes["n1"].Series)
	same(t, List{unknown, unknown, unknown, unknown, unknown, unknown, unknown, 100, 200}, a.Nodes["n3"].Series)
	// In the last step, n1 had 3 writes of at most 0.1s, and n3 had 200 writes of at most 1s.
	require.InDelta(t, .1+.9*(203*.99-3)/200, a.Cluster.WriteP99[8], 1e-6)
}

func TestClocksThatJump(t *testing.T) {
	r := newRing(statisticsOf(nil))
	began := time.Now()
	after := func(seconds int, acknowledged float64) Reading {
		return Reading{Acknowledged: acknowledged, at: began.Add(time.Duration(seconds) * time.Second)}
	}
	r.begin(100, after(0, 0))
	list := func() (got List) {
		p := r.after(0, false)
		for k := range len(p.Lists[acknowledged]) / 4 {
			got = append(got, at(p.Lists[acknowledged], k))
		}
		return got
	}
	r.record(101, after(10, 10))
	r.record(100, after(15, 15)) // the clock went back slightly, so nothing is recorded until it catches up
	r.record(104, after(40, 70)) // the process was paused and missed two recording times
	same(t, List{1, 2, 2, 2}, list())
	r.record(50, after(50, 80))
	same(t, nil, list())
	r.record(51, after(60, 90))
	same(t, List{1}, list())
	r.record(51+10*points, after(60+100*points, 90+100*points))
	require.Len(t, list(), points)
}

func TestUnknownPointsAreNull(t *testing.T) {
	text, err := json.Marshal(map[string]List{"a": {1, unknown, 2.0 / 3, 120003, 8589934592}, "b": nil})
	require.NoError(t, err)
	require.Equal(t, `{"a":[1,null,0.666667,120003,8.58993e+09],"b":[]}`, string(text))
	var back map[string][]*float64
	require.NoError(t, json.Unmarshal(text, &back))
	require.Nil(t, back["a"][1])
}
