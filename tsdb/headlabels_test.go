package tsdb

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// requireLookupsCoverSeries compares the label lookups of a range with its series, and returns their number.
func requireLookupsCoverSeries(t *testing.T, db *DB, mint, maxt int64) (count int) {
	t.Helper()
	q, err := db.ChunkQuerier(acme, mint, maxt)
	require.NoError(t, err)
	defer q.Close()
	hasName := labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "")
	set := q.Select(t.Context(), true, &storage.SelectHints{Start: mint, End: maxt, Func: "series", DisableTrimming: true}, hasName)
	for ; set.Next(); count++ {
		ls := set.At().Labels()
		ofMetric := labels.MustNewMatcher(labels.MatchEqual, "__name__", ls.Get("__name__"))
		for _, ms := range [][]*labels.Matcher{nil, {ofMetric}} {
			names, _, err := q.LabelNames(t.Context(), nil, ms...)
			require.NoError(t, err)
			ls.Range(func(l labels.Label) {
				values, _, err := q.LabelValues(t.Context(), l.Name, nil, ms...)
				require.NoError(t, err)
				require.Contains(t, names, l.Name)
				require.Contains(t, values, l.Value)
				require.True(t, slices.IsSorted(values), values)
			})
		}
	}
	require.NoError(t, set.Err())
	return count
}

func TestLabelLookupsFindLateSamplesBeforeTheHead(t *testing.T) {
	db := openDB(t, withClock(newClock(start), 2*time.Hour))
	late := start.Add(-20 * time.Hour).UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	mustStore(t, db, series{metric("m", "site", "edge"), []sample{{late, 1}}})
	require.Equal(t, 1, requireLookupsCoverSeries(t, db, late-1, late+1))

	q, err := db.ChunkQuerier(acme, 0, late-1)
	require.NoError(t, err)
	defer q.Close()
	names, _, err := q.LabelNames(t.Context(), nil)
	require.NoError(t, err)
	require.Empty(t, names, "the time before all samples")
}

func TestLabelLookupsCoverTheSeriesThroughCompactionsAndRestarts(t *testing.T) {
	testkit.Long(t)
	random := rand.New(rand.NewPCG(1, 1))
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	withClock(c, 2*time.Hour)(&cfg)
	db := reopenDB(t, cfg)
	var times []int64
	for step := range 40 {
		switch random.IntN(6) {
		case 0:
			c.advance(2 * time.Hour)
			db.cutDue(t.Context())
		case 1:
			closeDB(t, db)
			db = reopenDB(t, cfg)
		default:
			at := c.now().Add(-time.Duration(random.IntN(3)*random.IntN(6)) * time.Hour).UnixMilli()
			name := fmt.Sprint("m", step)
			mustStore(t, db, series{metric(name, name, "x"), []sample{{at, 1}}})
			times = append(times, at)
		}
		for _, at := range times {
			require.NotZero(t, requireLookupsCoverSeries(t, db, at, at))
		}
	}
}
