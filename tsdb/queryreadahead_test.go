package tsdb

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// lender is a Lender that grants a fixed number of requests.
type lender struct {
	times int
	lent  int64
}

func (l *lender) Borrow(n int64) bool {
	if l.times == 0 {
		return false
	}
	l.times, l.lent = l.times-1, l.lent+n
	return true
}

func (l *lender) Refund(n int64) { l.lent -= n }

// selected formats each series that a Select returns, with its labels and its samples in
// the queried range.
func selected(ctx context.Context, t *testing.T, db *DB, hints storage.SelectHints) (all []string) {
	t.Helper()
	q, err := db.ChunkQuerier(acme, hints.Start, hints.End)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(ctx, true, &hints, labels.MustNewMatcher(labels.MatchEqual, "", ""))
	var found []storage.ChunkSeries // series must stay valid after the set advances
	for set.Next() {
		found = append(found, set.At())
	}
	require.NoError(t, set.Err())
	require.True(t, slices.IsSortedFunc(found, func(a, b storage.ChunkSeries) int { return labels.Compare(a.Labels(), b.Labels()) }))
	var it chunks.Iterator
	for _, s := range found {
		samples := map[int64]float64{}
		for it = s.Iterator(it); it.Next(); {
			for each := it.At().Chunk.Iterator(nil); each.Next() != chunkenc.ValNone; {
				if at, v := each.At(); hints.Start <= at && at <= hints.End {
					samples[at] = v
				}
			}
		}
		require.NoError(t, it.Err())
		all = append(all, fmt.Sprint(s.Labels(), samples))
	}
	return all
}

func TestReadingAheadGivesWhatTheTSDBGives(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	random := rand.New(rand.NewPCG(1, 2))
	var all []series
	for _, i := range random.Perm(5 * minWindow) {
		s := series{labels: metric("m"+strconv.Itoa(i%13), "i", strconv.Itoa(i))}
		count := 2
		switch {
		case i%7 == 0:
			count = 1 // this series has no samples in the queried range
		case i%13 == 0 && i%4 > 0:
			count = 250 // this many samples exceed the read-ahead memory budget for this metric
		}
		for k := range int64(count) {
			s.samples = append(s.samples, sample{base + 10*k, random.Float64()})
		}
		all = append(all, s)
	}
	mustStore(t, db, all...)

	check := func(t *testing.T) {
		hints := storage.SelectHints{Start: base + 1, End: base + 10_000}
		want := selected(t.Context(), t, db, hints) // the reference result comes from the TSDB's own querier, with trimming
		hints.DisableTrimming = true
		for _, hints.Func = range []string{AsStored, "series"} {
			for _, times := range []int{0, 2, windowShare} {
				l := &lender{times: times}
				require.Equal(t, want, selected(WithReadAhead(t.Context(), l, nil), t, db, hints))
				require.Equal(t, &lender{}, l, "it borrows for each window, and refunds all")
			}
			unwanted := func(ls labels.Labels, _ []chunks.Meta) bool { return ls.Get("__name__") == "m9" }
			require.Equal(t, slices.DeleteFunc(slices.Clone(want), func(s string) bool { return strings.Contains(s, `"m9"`) }),
				selected(WithReadAhead(t.Context(), &lender{times: windowShare}, unwanted), t, db, hints))
		}
	}
	t.Run("in order", check)
	mustStore(t, db, series{metric("late"), []sample{{base + 20_000, 1}}})
	mustStore(t, db, series{metric("late"), []sample{{base + 5, 1}}}, series{metric("m1", "i", "1"), []sample{{base + 5, 1}}})
	t.Run("with late samples", check)
}
