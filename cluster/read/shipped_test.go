package read

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

func TestAMemberSendsKeepalivesOnlyWhileItsVerificationMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Reader{openBlock: func(ctx context.Context, _ tsdb.Key, _ ulid.ULID) (storage.ChunkSeriesSet, io.Closer, error) {
			for range 2 {
				time.Sleep(time.Minute)
				pace.Progress(ctx)
			}
			time.Sleep(time.Hour) // the disk hangs
			return storage.EmptyChunkSeriesSet(), io.NopCloser(nil), nil
		}}
		var minutes []float64
		began := time.Now()
		require.NoError(t, r.sendBlock(t.Context(), &peerpb.SelectRequest{Block: make([]byte, 16)}, func(*peerpb.SelectResponse) error {
			minutes = append(minutes, time.Since(began).Minutes())
			return nil
		}))
		require.Equal(t, []float64{1, 2, 62}, minutes)
	})
}
