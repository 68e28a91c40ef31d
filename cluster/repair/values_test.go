package repair

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// contested is a series whose replicas get different values for one timestamp.
type contested struct {
	*testCluster
	at         time.Time
	histograms bool
	replicas   []*testNode
}

var contestedLabels = labels.FromStrings("__name__", "contested")

// contest writes a sample that all replicas share, and then one value to each replica; 0 means none.
func (b *testCluster) contest(histograms bool, values ...float64) contested {
	c := contested{testCluster: b, at: time.Now().Add(-2 * time.Minute).Truncate(time.Second), histograms: histograms}
	for _, p := range b.nodes {
		if slices.Contains(b.Replicas(b.key, contestedLabels), p.Store) {
			c.put(p, -time.Second, 1)
			if v := values[len(c.replicas)]; v != 0 {
				c.put(p, 0, v)
			}
			c.replicas = append(c.replicas, p)
		}
	}
	return c
}

// put writes a value. Histograms differ only in the index of their bucket.
func (c contested) put(p *testNode, offset time.Duration, v float64) {
	s := apitest.Sample{T: c.at.Add(offset).UnixMilli(), V: v}
	if c.histograms {
		s.H = &histogram.Histogram{CounterResetHint: histogram.GaugeType, Count: 1, PositiveSpans: []histogram.Span{{Offset: int32(v), Length: 1}}, PositiveBuckets: []int64{1}}
	}
	p.Write(c.key, apitest.Series{Labels: contestedLabels, Samples: []apitest.Sample{s}})
}

// stored returns the distinct values in a node's chunks, both merged as for the StoreAPI and as stored.
func (c contested) stored(p *testNode) (values []float64) {
	q, err := p.DB.ChunkQuerier(c.key, 0, math.MaxInt64)
	require.NoError(c.t, err)
	defer q.Close()
	for _, mode := range []string{"", tsdb.AsStored} {
		set := q.Select(c.t.Context(), true, &storage.SelectHints{End: math.MaxInt64, Func: mode}, labels.MustNewMatcher(labels.MatchEqual, "__name__", "contested"))
		for set.Next() {
			all, err := storage.ExpandChunks(set.At().Iterator(nil))
			require.NoError(c.t, err)
			for _, m := range all {
				for it := m.Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
					if c.histograms {
						_, h := it.AtFloatHistogram(nil)
						values = append(values, float64(h.Copy().Compact(0).PositiveSpans[0].Offset))
					} else {
						_, v := it.At()
						values = append(values, v)
					}
				}
			}
		}
		require.NoError(c.t, set.Err())
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// requireAnswer reads the nodes that are up and merges their chunks as a query does. It checks that the
// result is complete and has the value or, if the value is 0, that no majority is known.
func (c contested) requireAnswer(value int) {
	c.t.Helper()
	st, at, now := c.State(), c.at.UnixMilli(), time.Now().UnixMilli()
	merged := dedup.Series{Lset: contestedLabels, Period: dedup.Period{MinTime: at, MaxTime: at}, Votes: &dedup.Votes{Mode: dedup.CountVotes, Quorum: coverage.LowestQuorum(st)}}
	copies := map[ring.Store][]coverage.Copy{}
	view := coverage.View{State: st, Now: now, Tenant: c.key.Tenant, Copies: func(s ring.Store) []coverage.Copy { return copies[s] }}
	for i, p := range c.nodes {
		conn, err := c.dial(c.t.Context(), p.Name)
		if err != nil {
			copies[p.Store] = []coverage.Copy{{Node: p.Store, Silent: true}}
			continue
		}
		set, err := read.SelectRemote(c.t.Context(), conn, &peerpb.SelectRequest{
			Tenant: c.key.Tenant, Incarnation: c.key.Incarnation, MinTime: at, MaxTime: at, MarkCopies: true,
			Matchers: []*peerpb.Matcher{{Name: "__name__", Value: "contested"}},
		})
		require.NoError(c.t, err)
		for set.Next() {
			for it := set.At().Iterator(nil); it.Next(); {
				m := it.At()
				merged.Chunks = append(merged.Chunks, dedup.Chunk{MinTime: m.MinTime, MaxTime: m.MaxTime, Encoding: m.Chunk.Encoding(), Members: 1 << i, Data: m.Chunk.Bytes()})
			}
		}
		require.NoError(c.t, set.Err())
		copies[p.Store] = []coverage.Copy{coverage.CopyOf(p.Store, set.Stores()[0], view.Reach())}
	}
	it, lost := merged.Iterator(nil), 0
	require.Equal(c.t, chunkenc.ValFloat, it.Next())
	for _, source := range coverage.Sources(st, st.Tenant(c.key.Tenant), coverage.PeriodOf(at, at), now) {
		require.Empty(c.t, view.Faults(source))
		lost = max(lost, coverage.LostVotes(view.Judge(source)))
	}
	require.Equal(c.t, value == 0, len(merged.Votes.Undecided(len(c.down)+lost)) > 0)
	_, v := it.At()
	if value != 0 {
		require.EqualValues(c.t, value, v)
	}
}

func (c contested) differences() (found []Difference) {
	for _, p := range c.nodes {
		more, err := p.healer.Compare(c.t.Context(), Period{From: c.at.Add(-time.Minute).UnixMilli(), To: c.at.UnixMilli()})
		require.NoError(c.t, err)
		found = append(found, more...)
	}
	return found
}

// closeWindow waits until the window is due, and lets the nodes compare and repair it.
func (c contested) closeWindow() {
	time.Sleep(4 * time.Hour)
	for range 8 {
		for _, p := range c.nodes {
			require.NoError(c.t, p.healer.round(c.t.Context()))
			require.NoError(c.t, p.healer.checkWindows(c.t.Context()))
			require.NoError(c.t, p.healer.fetchRefused(c.t.Context()))
		}
	}
	for _, p := range c.nodes {
		for store := range p.missed.Stores() {
			require.Nil(c.t, c.State().Holder(store), "the repairs of members end")
		}
	}
}

func TestARefusedValueIsReplacedOnceItsWindowIsCompared(t *testing.T) {
	for _, values := range [][]float64{{5, 5, 9}, {2, 5, 5}, {9, 5, 5, 9, 5}} {
		for _, histograms := range []bool{false, true} {
			t.Run(fmt.Sprint(values, histograms), func(t *testing.T) {
				withCopiedEpochs(t, len(values), uint32(len(values)), func(t *testing.T, b *testCluster) {
					c := b.contest(histograms, values...)
					require.Contains(t, fmt.Sprint(c.differences()), "contested")
					c.closeWindow()
					require.Empty(t, c.differences())
					for i := range b.nodes {
						require.Equal(t, []float64{1, 5}, c.stored(b.reopen(i, nil)))
					}
				})
			})
		}
	}
}

// The acknowledged value reaches n3 late, and is stored out of order.
func TestARefusedValueLosesOnAReplicaThatHasBothValues(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 5, 5, 9)
		for _, p := range b.nodes {
			c.put(p, time.Second, 1)
		}
		c.put(b.nodes[2], 0, 5)
		c.requireAnswer(5)
		c.closeWindow()
		require.Equal(t, []float64{1, 5}, c.stored(b.nodes[2]))
	})
}

func TestARefusedValueIsNotBackfilled(t *testing.T) {
	for _, values := range [][]float64{{9, 5, 5}, {5, 9, 5}, {5, 5, 9}} {
		t.Run(fmt.Sprint(values), func(t *testing.T) {
			withCopiedEpochs(t, 4, 3, func(t *testing.T, b *testCluster) {
				c := b.contest(false, values...)
				b.remove(c.replicas[0])
				c.requireAnswer(5)
				c.closeWindow()
				for _, p := range b.nodes {
					require.Equal(t, []float64{1, 5}, c.stored(p), p.Name)
				}
			})
		})
	}
}

func TestARefusedValueGetsNoMajorityFromBackfills(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 5, 5, 9)
		b.loseDisk(0, time.Now())
		b.assign()
		b.down["n2"] = true
		require.Error(t, b.pass(b.nodes[0]))
		require.Equal(t, []float64{1, 9}, c.stored(b.nodes[0]))
		b.reopen(0, func() { clear(b.down) })
		c.requireAnswer(0)
		for i := 1; i < 3; i++ { // the tie outlasts all replicas that voted
			b.copyEpochs()
			c.requireAnswer(0)
			b.loseDisk(i, time.Now())
			c.requireAnswer(0)
		}
	})
}

func TestARefusedValueGetsNoMajorityFromARemovalWithTwoReplicas(t *testing.T) {
	withCopiedEpochs(t, 3, 2, func(_ *testing.T, b *testCluster) {
		c := b.contest(false, 5, 9)
		c.requireAnswer(0)
		b.remove(c.replicas[0])
		c.requireAnswer(0)
	})
}

func TestARefusedValueGetsNoMajorityFromRepairs(t *testing.T) {
	for _, gap := range []bool{false, true} {
		t.Run(fmt.Sprint("gap ", gap), func(t *testing.T) {
			withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
				c, n3 := b.contest(false, 9, 5, 0), b.nodes[2]
				if gap {
					require.NoError(t, n3.DB.Gaps().Declare(c.at, time.Now()))
					require.NoError(t, n3.healer.fillGaps(t.Context()))
				} else {
					b.missing("n1", "n3", c.at, 1)
					require.NoError(t, n3.healer.round(t.Context()))
				}
				c.requireAnswer(0)
				c.closeWindow()
				require.Contains(t, fmt.Sprint(c.differences()), `contested"} true`)
				b.down["n2"] = true
				c.requireAnswer(0)
			})
		})
	}
}

func TestARefusedValueLosesWhenTheDecidingReplicaReturns(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c, n3 := b.contest(false, 5, 5, 9), b.nodes[2]
		b.down["n1"] = true
		b.missing("n2", "n3", c.at, 1)
		require.NoError(t, n3.healer.round(t.Context()))
		b.missing("n3", "n2", c.at, 1)
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		again := apitest.Series{Labels: contestedLabels, Samples: []apitest.Sample{{T: c.at.UnixMilli(), V: 9}}}
		require.Equal(t, []tsdb.Outcome{tsdb.Conflict}, b.nodes[1].Append(b.key, again), "the record of a tie is no stored value")
		c.requireAnswer(0)
		clear(b.down)
		c.requireAnswer(5)
		time.Sleep(4 * time.Hour)
		require.NoError(t, n3.healer.fetchRefused(t.Context()))
		require.Equal(t, []float64{1, 5}, c.stored(n3))
		b.down["n1"] = true
		c.requireAnswer(5)
	})
}

// No window comparison covers a slot that has moved.
func TestARefusedValueIsReplacedOnANewReplica(t *testing.T) {
	withCopiedEpochs(t, 4, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 5, 5, 5)
		b.beginRemoval(c.replicas[0])
		added := b.nodes[slices.IndexFunc(b.nodes, func(p *testNode) bool { return !slices.Contains(c.replicas, p) })]
		c.put(added, 0, 9)
		c.replicas[1].healer.Refused(b.key.Tenant, []int64{c.at.Unix() / 60})
		c.requireAnswer(5)
		c.closeWindow()
		require.Equal(t, []float64{5}, c.stored(added))
	})
}

func TestTwoAcknowledgedValuesStayCompleteThroughLostDisks(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 5, 5, 5)
		for _, p := range b.nodes {
			c.put(p, time.Second, 1)
			c.put(p, 0, 9)
		}
		require.Empty(t, c.differences())
		for i := range 3 {
			b.loseDisk(i, time.Now())
			b.copyEpochs()
			c.requireAnswer(9)
		}
	})
}
