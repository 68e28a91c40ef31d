package read

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

type sortingStore struct{ Data }

func (sortingStore) Status(tsdb.Key) tsdb.Status { return tsdb.Status{} }

func (sortingStore) ChunkQuerier(tsdb.Key, int64, int64) (storage.ChunkQuerier, error) {
	return sortingQuerier{storage.NoopChunkedQuerier()}, nil
}

// sortingQuerier makes progress for two minutes, and then hangs for an hour.
type sortingQuerier struct{ storage.ChunkQuerier }

func (sortingQuerier) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.ChunkSeriesSet {
	for range 2 {
		time.Sleep(time.Minute)
		pace.Progress(ctx)
	}
	time.Sleep(time.Hour)
	return storage.EmptyChunkSeriesSet()
}

func TestAMemberSendsKeepalivesOnlyWhileItsSelectMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewReader([16]byte{}, state.EmptyState, sortingStore{}, nil)
		var minutes []float64
		began := time.Now()
		require.NoError(t, r.read(t.Context(), &peerpb.SelectRequest{}, func(*peerpb.SelectResponse) error {
			minutes = append(minutes, time.Since(began).Minutes())
			return nil
		}))
		require.Equal(t, []float64{1, 2, 62}, minutes)
	})
}
