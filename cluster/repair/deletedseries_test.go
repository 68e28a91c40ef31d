package repair

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// deleteTen deletes ten series, and returns the deletion's ID.
func (b *testCluster) deleteTen(final bool) uint64 {
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DeleteSeries{
		Tenant: b.key.Tenant, EndMs: math.MaxInt64, Now: final,
		Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Type: clusterpb.SeriesMatcher_RE, Name: "i", Value: "00."}}}},
	})
	return b.State().Revision()
}

func TestARepairDuringAPendingDeletionFetchesItsSamples(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-time.Hour)
		b.writeMinute(from, "n3")
		id := b.deleteTen(false)
		b.missing("n1", "n3", from, 2)
		require.NoError(t, b.nodes[2].healer.round(t.Context()))
		b.Apply(&clusterpb.ChangeDeletion{Tenant: b.key.Tenant, Id: id, Action: clusterpb.ChangeDeletion_UNDO})
		b.requireCopies(series, 60)
	})
}

func TestARepairOmitsAFinalDeletionThatItsSourcesDoNotKnow(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		from, n3 := time.Now().Add(-time.Hour), b.nodes[2]
		b.writeMinute(from, "n3")
		for _, p := range b.nodes[:2] {
			p.behind.Store(b.State())
		}
		id := b.deleteTen(true)
		b.missing("n1", "n3", from, 2)
		require.NoError(t, n3.healer.round(t.Context()))
		require.Empty(t, b.nodes[0].missed.Stores(), "the repair has ended")

		period := Period{From: from.UnixMilli(), To: time.Now().UnixMilli()}
		found, err := n3.healer.Compare(t.Context(), period)
		require.ErrorContains(t, err, "has not applied the latest deletion")
		require.Empty(t, found)
		time.AfterFunc(time.Second, func() { b.nodes[0].behind.Store(nil); b.nodes[1].behind.Store(nil) })
		found, err = n3.healer.Compare(t.Context(), period)
		require.NoError(t, err)
		require.Empty(t, found)

		require.NoError(t, b.nodes[0].DB.Cut(t.Context(), b.key))
		for range 3 {
			_, err = (&tsdb.Eraser{DB: b.nodes[0].DB}).Erase(t.Context(), b.key)
		}
		require.NoError(t, err)
		for _, p := range b.nodes { // only n2 has the deleted samples
			found, err = p.healer.Compare(t.Context(), period)
			require.NoError(t, err)
			require.Empty(t, found)
		}
		b.Apply(&clusterpb.ChangeDeletion{Tenant: b.key.Tenant, Id: id, Action: clusterpb.ChangeDeletion_FORGET})
		require.Len(t, b.samples(n3), series-10)
		require.Equal(t, b.samples(n3), b.samples(b.nodes[0]))
	})
}
