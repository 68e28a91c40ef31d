package adopted

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

func TestErasureReplacesAndRemovesAdoptedBlocksWithoutAGap(t *testing.T) {
	dir := t.TempDir()
	writeStore(t, dir, &Seal{}, writeBlocks(t)...)
	s := openAt(t, dir, 0)
	db := tsdb.New(tsdb.Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Deletions: func(tsdb.Key) deleted.Set {
		return deleted.Set{{ID: 1, Final: 2, MaxTime: start.Add(time.Hour).UnixMilli(), Matchers: []*labels.Matcher{{Name: "__name__", Value: "a"}}}}
	}})
	db.SetTenants([]tsdb.Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	defer db.Close()
	for erased := false; !erased; {
		_, err := (&tsdb.Eraser{DB: db, Adopted: s.Erase}).Erase(t.Context(), acme)
		if erased = err == nil; !erased {
			require.ErrorIs(t, err, tsdb.WaitBlocks)
		}
	}
	want := contents()
	delete(want, "a")
	for range 2 {
		require.Equal(t, want, held(t, s))
		require.Len(t, s.Blocks(leaver, acme), 2)
		require.Empty(t, s.Status(leaver, acme).Gaps)
		closeStores(t, s)
		s = openAt(t, dir, 0)
	}
}
