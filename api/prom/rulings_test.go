package prom

import (
	"math"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// disputedChunk returns a chunk with one value at the time that testCluster.dispute uses.
func disputedChunk(t testing.TB, v float64) chunks.Meta {
	c := chunks.Meta{MinTime: ms(time.Second), MaxTime: ms(time.Second), Chunk: chunkenc.NewXORChunk()}
	app, err := c.Chunk.Appender()
	require.NoError(t, err)
	app.Append(0, c.MinTime, v)
	return c
}

// addRuling stores a ruling on a value of disputedSeries, as a repair does.
func (m *member) addRuling(key tsdb.Key, mark vote.Mark, v float64, outvoted ...uint64) {
	t := m.cluster.t
	c, err := mark.Set(disputedChunk(t, v), outvoted...)
	require.NoError(t, err)
	var rulings diff.Rulings
	rulings.Add(disputedSeries, []chunks.Meta{c})
	require.NoError(t, m.DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		return rulings.WriteBlock(t.Context(), dir, (2 * time.Hour).Milliseconds())
	}))
}

// requireUndecided requires that each member warns about disputedSeries and omits Muster-Complete.
func requireUndecided(t *testing.T, members []*member) {
	t.Helper()
	for _, m := range members {
		got := m.query("a", "m")
		require.Equal(t, "success", got.Status, got.Error)
		require.False(t, got.complete, m.Name)
		require.Equal(t, []string{undecidedText(`{__name__="m"}`)}, got.Warnings, m.Name)
	}
}

func TestATiedRulingGetsAWarningEvenIfAllReplicasAreIdentical(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 4, 3) // one member has no replica
		key := b.AddTenant("a")
		for _, m := range b.replicas(key, disputedSeries) {
			m.addRuling(key, vote.Tied, 5)
			m.addRuling(key, vote.Tied, 9)
		}
		requireUndecided(t, b.members)
	})
}

func TestAWonRulingIsCompleteWithAReplicaDown(t *testing.T) {
	for holder := range 2 { // the replica with the acknowledged or with the refused value
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestCluster(t, 3, 3)
			r := b.dispute(apitest.Sample{V: 5}, apitest.Sample{V: 9})
			r[0].Stop()
			up, key := r[1:], tsdb.Key{Tenant: "a", Incarnation: b.State().Tenant("a").GetIncarnation()}
			requireUndecided(t, up)
			up[holder].addRuling(key, vote.Won, 5, math.Float64bits(9))
			for _, m := range up {
				require.Contains(t, m.query("a", "m").requireComplete(t), `"5"`, m.Name)
			}
		})
	}
}

func TestAValueInAFetchedBlockHasNoVote(t *testing.T) {
	for _, fetched := range []bool{false, true} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestCluster(t, 3, 3)
			key := b.AddTenant("a")
			b.members[0].write(key, disputedSeries, sample{ms(time.Second), 9})
			b.members[1].write(key, disputedSeries, sample{ms(time.Second), 5})
			require.NoError(t, b.members[2].DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
				w, err := blockdir.NewWriter(dir, 1<<20)
				require.NoError(t, err)
				defer w.Close()
				require.NoError(t, w.Add(disputedSeries, []chunks.Meta{disputedChunk(t, 5)}))
				meta, err := w.Finish(t.Context())
				if fetched {
					blockdir.Fetched.Mark(&meta)
				}
				return meta, err
			}))
			if fetched {
				requireUndecided(t, b.members)
			} else {
				require.Contains(t, b.members[0].query("a", "m").requireComplete(t), `"5"`)
			}
		})
	}
}
