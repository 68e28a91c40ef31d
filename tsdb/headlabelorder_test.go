package tsdb

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// While series are created and dropped, every Select, large or small, returns the same order as the
// TSDB's own sorting.
func TestTheRememberedOrderIsThatOfTheLabels(t *testing.T) {
	testkit.Long(t)
	opts := promtsdb.DefaultHeadOptions()
	opts.ChunkDirRoot = t.TempDir()
	head, err := promtsdb.NewHead(nil, nil, nil, nil, opts, nil)
	require.NoError(t, err)
	defer head.Close()
	require.NoError(t, head.Init(0))

	var order labelOrder
	sorted := func(part promtsdb.BlockReader, m *labels.Matcher) any {
		ix, err := part.Index()
		require.NoError(t, err)
		defer ix.Close()
		p, err := promtsdb.PostingsForMatchers(t.Context(), ix, m)
		require.NoError(t, err)
		refs, err := index.ExpandPostings(ix.SortedPostings(t.Context(), p))
		require.NoError(t, err)
		require.NotEmpty(t, refs)
		return refs
	}
	random := rand.New(rand.NewPCG(1, 2))
	for round := range int64(6) {
		app := head.Appender(t.Context())
		for range 3 * fewSeries {
			n := random.IntN(6 * fewSeries)
			_, err := app.Append(0, labels.FromStrings("a", strconv.Itoa(n), "part", strconv.Itoa(n%10)), 1000*(round+1), 1)
			require.NoError(t, err)
		}
		require.NoError(t, app.Commit())
		require.NoError(t, head.Truncate(1000*round)) // drops the series that had no sample for two rounds

		all := promtsdb.NewRangeHead(head, 0, math.MaxInt64)
		for _, parts := range []string{"3", "[0-6]", "3", ".+"} {
			m := labels.MustNewMatcher(labels.MatchRegexp, "part", parts)
			require.Equal(t, sorted(all, m), sorted(orderedHead{all, &order}, m), "round %d, parts %s", round, parts)
		}
		require.Len(t, order.ranks.Load().refs, int(head.NumSeries()), "it remembers all series, and none that was dropped")
	}
}

func TestAQueryReportsProgressWhileACompactionSorts(t *testing.T) {
	var order labelOrder
	sorted := &ranks{}
	order.updating.Lock()
	finishSorting := func() {
		order.ranks.Store(sorted)
		order.updating.Unlock()
	}
	require.Same(t, sorted, order.update(orderedIndex{step: finishSorting}, nil))
}
