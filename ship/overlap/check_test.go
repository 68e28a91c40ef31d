package overlap

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/metrics"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

var ten, rising, shifted = scrapes(0, 60, 10, 0), scrapes(0, 60, 0, 1), scrapes(20, 60, 0, 1)

func TestCheckReportsWhatChangesQueries(t *testing.T) {
	testkit.Long(t)
	for name, c := range map[string]struct {
		a, b   testBlock
		given  string
		kind   Kind
		series int
		advice string
	}{
		"receivers":       {block("replica=0", "i=1,i=2", ten), block("replica=1", "i=1,i=2", ten), "", Doubled, 2, "import with --label replica="},
		"any name":        {block("pod=0", "", ten), block("pod=1", "", ten), "", Doubled, 1, "--label pod="},
		"renamed site":    {block("site=a", "", rising), block("site=b", "", rising), "", Doubled, 1, "--label site="},
		"missing label":   {block("", "site=a", ten), block("", "", ten), "", Doubled, 1, "--label site=a"},
		"extra label":     {block("", "", ten), block("site=a", "", ten), "", Doubled, 1, "--label site="},
		"pair":            {block("dc=x replica=a", "", rising), block("dc=x replica=b", "", shifted), "", Doubled, 1, "--ha-replica-label replica --ha-cluster-labels dc`"},
		"pair without ha": {block("dc=x replica=a", "", rising), block("dc=x replica=b", "", shifted), "replica=", Interleaved, 1, "muster tenant set t --ha"},
		"two sites":       {block("site=a", "", rising), block("site=b", "", shifted), "site=", Merged, 1, "remove --label site="},
		"equal sites":     {block("site=a", "", ten), block("site=b", "", ten), "site=c", Merged, 1, "remove --label site=c"},
		"two tenants":     {block("__org_id__=a", "", ten), block("__org_id__=b", "", ten), "", Merged, 1, "--source-tenant b"},
		"one block":       {block("", ",site=a", ten), block("", "__name__=n", ten), "site=a", Merged, 1, "--label site="},
		"values":          {block("", "", ten), block("", "", rising), "", Conflict, 1, "move one of the blocks"},
		"histograms":      {block("", "", oneHistogram(1)), block("", "", oneHistogram(2)), "", Conflict, 1, "move one of the blocks"},
	} {
		t.Run(name, func(t *testing.T) {
			r := check(t, HA{}, find(t, t.TempDir(), c.given, c.a, c.b))
			require.Len(t, r.Findings, 1)
			require.Equal(t, c.kind, r.Findings[0].Kind)
			require.Equal(t, c.series, r.Findings[0].Series)
			require.Contains(t, r.Findings[0].Advice, c.advice)
			require.False(t, r.Sampled)
		})
	}
}

func TestCheckIsSilentForOrdinaryBlocks(t *testing.T) {
	for name, blocks := range map[string][]testBlock{
		"identical":      {block("", ",i=1", rising), block("", ",i=1", rising)},
		"histograms":     {block("", "", oneHistogram(1)), block("", "", oneHistogram(1))},
		"adjacent":       {block("", "", ten), block("site=a", "", scrapes(3600, 60, 10, 0)), block("", "", scrapes(-3580, 60, 1, 0))},
		"other targets":  {block("pod=a", "instance=1", ten), block("pod=b", "instance=2", ten)},
		"same names":     {block("pod=a", "instance=localhost", rising), block("pod=b", "instance=localhost", shifted)},
		"same constant":  {block("site=a", "", ten), block("site=b", "", ten)},
		"backfills":      {block("", "room=a", ten), block("", "room=b", ten)},
		"ingesters":      {block("__ingester_id__=1", "i=1,i=2", ten), block("__ingester_id__=2", "i=2,i=3", ten)},
		"stale marker":   {block("", "", ten), block("", "", scrapes(60, 1, math.Float64frombits(value.StaleNaN), 0))},
		"filled gap":     {block("", "", scrapes(0, 10, 1, 0), scrapes(1200, 10, 1, 0)), block("", "", scrapes(610, 10, 1, 0))},
		"missed samples": {block("", "", scrapes(0, 10, 10, 0), scrapes(660, 49, 10, 0)), block("", "", scrapes(0, 20, 10, 0), scrapes(1260, 39, 10, 0))},
	} {
		require.Empty(t, check(t, HA{}, find(t, t.TempDir(), "", blocks...)).Findings, name)
	}
}

// measure returns the CPU time of f, and the largest live heap.
func measure(t *testing.T, f func()) (time.Duration, uint64) {
	cpu := func() time.Duration {
		var u syscall.Rusage
		require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	runtime.GC()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	peak := make(chan uint64, 1)
	go func() {
		live, most := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, uint64(0)
		for ctx.Err() == nil {
			metrics.Read(live)
			most = max(most, live[0].Value.Uint64())
			time.Sleep(10 * time.Millisecond)
		}
		peak <- most
	}()
	before := cpu()
	f()
	stop()
	return cpu() - before, <-peak
}

// OVERLAP_SERIES=1000000 measures large blocks.
func TestASampleOfLargeBlocksIncludesASmallMetric(t *testing.T) {
	n, err := strconv.Atoi(cmp.Or(os.Getenv("OVERLAP_SERIES"), "5000"))
	require.NoError(t, err)
	dir := t.TempDir()
	for _, last := range []chunks.Meta{ten, rising} {
		writeBlock(t, dir, "", n, func(i int) (labels.Labels, []chunks.Meta) {
			if i == n-1 {
				return labels.FromStrings("__name__", "rare"), []chunks.Meta{last}
			}
			return labels.FromStrings("__name__", fmt.Sprintf("m%04d", i/2000), "instance", fmt.Sprintf("%04d", i%2000), "job", "j"), []chunks.Meta{rising}
		})
	}
	blocks := find(t, dir, "site=a")
	var r Report
	checked, heap := measure(t, func() { r = check(t, HA{}, blocks) })
	verified, _ := measure(t, func() { _, err = blockdir.Check(t.Context(), blocks[0].Dir, blocks[0].ULID) })
	require.NoError(t, err)
	sent, _ := measure(t, func() { _, err = blocks[0].Send(t.Context(), discard) })
	require.NoError(t, err)
	t.Logf("per block of %d series: import %v, comparison %v more, live heap %d KiB", n, verified+sent, checked/2-verified, heap>>10)
	require.Less(t, heap, uint64(64<<20))
	require.True(t, r.Sampled)
	require.Len(t, r.Findings, 1)
	require.Equal(t, `{__name__="rare", site="a"}`, r.Findings[0].Example)
}

func TestTooLargeBatchesAreSplit(t *testing.T) {
	var read []int
	require.NoError(t, inHalves([]int{1, 2, 3, 4, 5}, func(some []int) error {
		if len(some) > 2 {
			return ErrTooLarge
		}
		read = append(read, some...)
		return nil
	}))
	require.Equal(t, []int{1, 2, 3, 4, 5}, read)
	require.ErrorIs(t, inHalves(read, func([]int) error { return ErrTooLarge }), ErrTooLarge)
}
