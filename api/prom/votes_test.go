package prom

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

var disputedSeries = labels.FromStrings("__name__", "m")

// dispute stores a sample on a quorum of the replicas, and then writes a different value to all of
// them, which only the replicas outside the quorum accept. It returns all replicas, quorum members
// first.
func (b *testCluster) dispute(acknowledged, refused apitest.Sample) []*member {
	key := b.AddTenant("a")
	replicas := b.replicas(key, disputedSeries)
	acknowledged.T, refused.T = ms(time.Second), ms(time.Second)
	for i, m := range replicas {
		want := tsdb.Stored
		if i <= len(replicas)/2 {
			m.Write(key, apitest.Series{Labels: disputedSeries, Samples: []apitest.Sample{acknowledged}})
			want = tsdb.Conflict
		}
		require.Equal(b.t, []tsdb.Outcome{want}, m.Append(key, apitest.Series{Labels: disputedSeries, Samples: []apitest.Sample{refused}}))
	}
	return replicas
}

func TestAnAcknowledgedValueWinsOverARefusedOne(t *testing.T) {
	testkit.Long(t)
	counted := func(n uint64) apitest.Sample {
		return apitest.Sample{H: &histogram.Histogram{Count: n, ZeroCount: n, ZeroThreshold: 1}}
	}
	for name, c := range map[string]struct {
		nodes, rf             int
		acknowledged, refused apitest.Sample
		expr, want            string
	}{
		"a greater value":     {4, 3, apitest.Sample{V: 5}, apitest.Sample{V: 9}, "m", `"5"`},
		"a smaller value":     {3, 3, apitest.Sample{V: 9}, apitest.Sample{V: 5}, "m[1m]", `"9"`},
		"five replicas":       {5, 5, apitest.Sample{V: 5}, apitest.Sample{V: 9}, "sum(m)", `"5"`},
		"a histogram":         {3, 3, counted(5), counted(9), "histogram_count(m)", `"5"`},
		"a series that ended": {3, 3, apitest.Sample{V: math.Float64frombits(value.StaleNaN)}, apitest.Sample{V: 9}, "m", `"result":[]`},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, c.nodes, c.rf)
				b.dispute(c.acknowledged, c.refused)
				for _, m := range b.members {
					require.Contains(t, m.query("a", c.expr).requireComplete(t), c.want, "asked at %s", m.Name)
					require.Contains(t, ask(t, m.api.AllTenants(), "query", instant(c.expr)).requireComplete(t), c.want, "the operator asks %s", m.Name)
				}
			})
		})
	}
}

// One replica has the value 5 and another has 9. The unresponsive third replica may have either.
func TestAnAnswerIsNotCompleteIfASilentReplicaDecidesAValue(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		r := newTestCluster(t, 3, 3).dispute(apitest.Sample{V: 5}, apitest.Sample{V: 9})
		r[0].Stop()
		for _, m := range r[1:] {
			got := m.query("a", "m")
			require.Equal(t, "success", got.Status, got.Error)
			require.False(t, got.complete)
			require.Equal(t, []string{undecidedText(`{__name__="m"}`)}, got.Warnings)
		}
		r[0].serve(r[0].reader)
		r[2].Stop()
		require.Contains(t, r[0].query("a", "m").requireComplete(t), `"5"`)
	})
}

// Both values for an out-of-order timestamp were acknowledged, so the number of replicas with each
// value is irrelevant.
func TestVotesDoNotDecideBetweenValuesThatOneReplicaKeeps(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		b.write(key, disputedSeries, sample{ms(time.Minute), 5}, sample{ms(0), 1})
		for _, m := range b.members[:2] {
			m.write(key, disputedSeries, sample{ms(time.Minute), 9})
		}
		for _, m := range b.members {
			require.Contains(t, m.query("a", "max_over_time(m[5m])").requireComplete(t), `"9"`)
		}
	})
}

func TestOnlyDifferentValuesMakeAQueryRunTwice(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key, n1, n3 := b.AddTenant("a"), b.members[0], b.members[2]
		var reads atomic.Int64
		n3.opening = func(tsdb.Key) error { reads.Add(1); return nil }
		b.write(key, disputedSeries, sample{ms(time.Minute), 1})
		n3.write(key, disputedSeries, sample{ms(time.Second), 2})
		n1.query("a", "m[5m]").requireComplete(t)
		require.EqualValues(t, 1, reads.Swap(0), "the chunks differ, and the values do not")
		n1.write(key, disputedSeries, sample{ms(time.Second), 3})
		require.False(t, n1.query("a", "m[5m]").complete, "neither value has a majority")
		require.EqualValues(t, 2, reads.Load())
	})
}

// To resolve conflicting values by majority, a query needs all chunks from every replica, not only
// the chunks that the querying node is missing.
func TestAQueryThatIsTooLargeToCountValuesGetsAWarning(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, func(c *Config) { c.Memory = fixedMemory(4 << 20) })
		b.dispute(apitest.Sample{V: 5}, apitest.Sample{V: 9})
		key := tsdb.Key{Tenant: "a", Incarnation: b.State().Tenant("a").GetIncarnation()}
		samples := make([]sample, 1000)
		for i := range samples {
			samples[i] = sample{ms(time.Minute) + int64(i), math.Sqrt(float64(i))}
		}
		for i := range 70 { // the chunks fit into the query's memory once, but not twice
			b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), samples...)
		}
		b.members[0].query("a", "sum(m)").requireComplete(t) // fits with reduced series
		got := b.members[0].query("a", "sum without (i) (m)")
		require.Equal(t, "success", got.Status, got.Error)
		require.False(t, got.complete)
		require.Equal(t, []string{undecidedText(`{__name__="m"}`)}, got.Warnings)
	})
}

// One replica has the value 5 and another has 9. The third replica had 5 but has lost it.
func TestAnAnswerIsNotCompleteIfAReplicaWithAGapDecidesAValue(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		b.members[0].write(key, disputedSeries, sample{ms(time.Second), 5})
		b.members[1].write(key, disputedSeries, sample{ms(time.Second), 9})
		require.NoError(t, b.members[2].DB.Gaps().Declare(base.Add(-time.Minute), base))
		for _, m := range b.members {
			got := m.query("a", "m")
			require.Equal(t, "success", got.Status, got.Error)
			require.False(t, got.complete)
			require.Equal(t, []string{undecidedText(`{__name__="m"}`)}, got.Warnings)
		}
		b.members[2].write(key, disputedSeries, sample{ms(time.Second), 5})
		require.Contains(t, b.members[1].query("a", "m").requireComplete(t), `"5"`)
	})
}

func TestATieInTheBucketGetsAWarningAfterTheReplicasHaveExpired(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		other := seriesAt("", 20*oneDay)
		other.Chunk.Chunk = chunkenc.NewXORChunk()
		app, _ := other.Chunk.Chunk.Appender()
		app.Append(0, ms(20*oneDay), 9)
		b := gatewayCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("", 20*oneDay)), blockOf("a", "n2", other)))
		b.AddTenant("a")
		got := b.members[0].query("a", "m[30d]")
		require.False(t, got.complete)
		require.Equal(t, []string{bucketConflictText([]string{disputedSeries.String()})}, got.Warnings)
	})
}
