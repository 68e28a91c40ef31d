package tsdb

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

func TestReadSeriesFindsSamplesInBlocksAndInTheHead(t *testing.T) {
	c := newClock(start)
	db := openDB(t, func(cfg *Config) { cfg.Now = c.now })
	want := []int64{windows(t, db, c, 1, 2*time.Hour)[0].t, c.now().UnixMilli() - 1000, c.now().UnixMilli()}
	mustStore(t, db, series{metric("up"), []sample{{want[2], 1}}}, series{metric("up", "job", "other"), []sample{{want[2] - 5, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{want[1], 1}}}) // an out-of-order sample
	got := make([][]int64, 2)
	require.NoError(t, db.ReadSeries(t.Context(), acme, [][]byte{metric("unknown"), metric("up")}, want[0], want[2], func(k int, it chunkenc.Iterator) {
		for it.Next() != chunkenc.ValNone {
			got[k] = append(got[k], it.AtT())
		}
	}))
	require.Empty(t, got[0])
	require.Equal(t, want, slices.Compact(slices.Sorted(slices.Values(got[1]))))
}
