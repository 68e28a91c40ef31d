package tsdb

import (
	"fmt"
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// A member holds all differing series at once, and the labels that it reads from a block are copies.
func TestAScanChargesTheLabelsOfSelectedSeries(t *testing.T) {
	db := openDB(t)
	var all []series
	var entries []uint32
	for i := range uint32(500) {
		all = append(all, series{metric("up", "pod", fmt.Sprintf("%01000d", i)), []sample{{start.UnixMilli(), 1}}})
		entries = append(entries, i)
	}
	mustStore(t, db, all...)
	require.NoError(t, db.Cut(t.Context(), acme))
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	memory := new(budget.Memory).Open(acme.Tenant)
	defer memory.Close()
	up := labels.MustNewMatcher(labels.MatchEqual, "__name__", "up")
	scan, err := NewScan(t.Context(), q, dedup.Period{MinTime: 0, MaxTime: start.UnixMilli()}, []*labels.Matcher{up}, memory)
	require.NoError(t, err)
	defer scan.Close()
	selected, err := scan.Select(t.Context(), entries, memory)
	require.NoError(t, err)
	require.Len(t, selected, len(all))
	require.Greater(t, memory.Charged(), int64(len(all))*int64(selected[0].Lset.ByteSize()))
}
