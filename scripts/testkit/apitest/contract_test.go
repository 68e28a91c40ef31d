package apitest

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestGatewayContract expects the same responses from the mock and from `thanos store`, for each behavior
// on which package gateway relies.
func TestGatewayContract(t *testing.T) {
	testkit.Long(t)
	for name, start := range map[string]starter{"mock": startMock, "thanos": startThanos} {
		t.Run(name, func(t *testing.T) {
			if name == "thanos" {
				testkit.Thanos(t)
			}
			for name, check := range map[string]func(*bed){
				"selection": checkSelection, "external labels": checkExternalLabels, "downsampling": checkDownsampling,
				"time range": checkTimeRange, "time flags": checkTimeFlags, "limits": checkLimits,
				"compaction": checkCompaction, "deletion": checkDeletion, "damage": checkDamage,
			} {
				t.Run(name, func(t *testing.T) { check(&bed{T: t, starter: start, bucket: t.TempDir()}) })
			}
		})
	}
}

var always = read{to: lastHour}

func byID(first, second int) read {
	return read{to: lastHour, blocks: fmt.Sprintf("__block_id=%s|%s", id(first), id(second))}
}

func checkSelection(b *bed) {
	wide := block(1, "a", 11, 12)
	wide.MinTime, wide.MaxTime = 10*hour, 20*hour
	b.write(wide, block(2, "a", 20, 21), block(3, "b", 22))
	b.start(Flags{})
	require.Equal(b, []int{1, 2, 3}, b.queried(always))
	require.Equal(b, []int{1}, b.queried(read{to: 10}), "meta.json has the range")
	require.Equal(b, []int{2}, b.queried(read{from: 20, to: 20}), "a block's end is exclusive")
	require.Equal(b, []int{1, 2}, b.queried(read{to: lastHour, blocks: "tenant=a"}))
	require.Equal(b, []int{3}, b.queried(read{to: lastHour, series: "tenant=b"}))
	require.Equal(b, []int64{12, 20}, b.hours(read{from: 12, to: 20}))

	require.Equal(b, []int64{11, 12, 22}, b.hours(byID(1, 3)))
	require.Equal(b, []int64{22}, b.hours(byID(3, 9)), "an unknown ID is no error")
	require.Equal(b, []string{"1", "3"}, b.values("block", byID(1, 3)).Values)
	require.Empty(b, b.names(byID(8, 9)))

	require.Equal(b, []string{"1", "2"}, b.values("block", read{to: lastHour, limit: 2}).Values)
	require.Equal(b, []string{"1"}, b.values("block", read{to: 10, series: "tenant=a"}).Values, "the times of samples are ignored")
	require.Empty(b, b.values("block", read{to: 10, series: "__name__=.*"}).Values)
	require.Empty(b, b.names(read{to: 10, series: "__name__=.*"}))
}

func checkExternalLabels(b *bed) {
	own, unlabeled := block(1, "a", 10), block(2, "", 20)
	own.Series[0].Labels = labels.FromStrings("__name__", "m", "tenant", "written")
	unlabeled.Series[0].Labels, unlabeled.External = labels.FromStrings("__name__", "m", "tenant", "a"), labels.FromStrings("replica", "r")
	b.write(own, unlabeled)
	b.start(Flags{})
	expect := func(want map[string][]int64, r read) {
		b.Helper()
		found, err := b.series(r)
		require.NoError(b, err)
		require.Equal(b, want, found)
	}
	expect(map[string][]int64{"__name__=m replica=r tenant=a": {10}}, read{to: 10, series: "__name__=.*"})
	expect(map[string][]int64{"__name__=m tenant=a": {10}}, read{to: 10, series: "__name__=m", without: []string{"replica"}})
	expect(map[string][]int64{}, read{to: 10, series: "tenant=a"})
	require.Empty(b, b.hours(read{to: lastHour, series: "tenant=written"}))
	require.Equal(b, []int64{10, 20}, b.hours(read{to: lastHour, series: "tenant=a"}), "a series matcher does not separate tenants")
	require.Equal(b, []int64{10}, b.hours(read{to: lastHour, blocks: "tenant=a"}))
	require.Equal(b, []string{"__name__", "replica", "tenant"}, b.names(always))
	require.Equal(b, []string{"r"}, b.values("replica", always).Values)
}

func checkDownsampling(b *bed) {
	beside, alone := block(1, "a", 10).from(2), block(3, "a", 20).from(9)
	beside.Downsampled, alone.Downsampled = true, true
	b.write(beside, block(2, "a", 10), alone)
	b.start(Flags{})
	require.Equal(b, []int{1, 2, 3}, b.queried(always))
	require.Equal(b, []string{"1", "2", "3"}, b.values("block", always).Values)
	require.Equal(b, []int64{10 * hour, 20*hour + 1}, b.timeRange())
	require.Equal(b, []int64{10}, b.hours(always))
	require.Empty(b, b.hours(byID(1, 3)))
}

func checkTimeRange(b *bed) {
	b.start(Flags{})
	require.Equal(b, []int64{math.MaxInt64, math.MinInt64}, b.timeRange())
	b.write(block(1, "a", 10, 40), block(2, "a", 20))
	b.awaitBlocks(1, 2)
	require.Equal(b, []int64{10 * hour, 40*hour + 1}, b.timeRange())
	streams := b.info().GetTsdbInfos()
	require.Len(b, streams, 1)
	require.Equal(b, 20*hour+1, streams[0].GetMaxTime(), "a nested block shortens the tenant's range")
	require.Equal(b, []int64{40}, b.hours(read{from: 30, to: 40}))
}

func (b *bed) awaitBlocks(want ...int) {
	b.sync()
	testkit.Until(b.T, fmt.Sprint("the gateway has the blocks ", want), func() bool { return slices.Equal(want, b.queried(always)) })
}

func checkTimeFlags(b *bed) {
	straddling := block(4, "a")
	straddling.Series = []BlockSeries{FloatSeries(labels.FromStrings("__name__", "m"), func(int64) float64 { return 1 }, 29*hour, 31*hour)}
	b.write(block(1, "a", 5), block(2, "a", 10, 20, 30, 40), block(3, "a", 50), straddling)
	b.start(Flags{MinTime: 20 * hour, MaxTime: 30 * hour})
	require.Equal(b, []int64{20 * hour, 30 * hour}, b.timeRange())
	require.Equal(b, []int{2, 4}, b.queried(always))
	require.Equal(b, []int64{20, 29, 30, 31}, b.hours(always), "the limits are inclusive, and chunks stay whole")
	require.Equal(b, []int{2}, b.queried(read{from: 40, to: 40}))
	require.Empty(b, b.hours(read{from: 31, to: 40}), "the blocks are listed, but not read")
}

func checkLimits(b *bed) {
	b.write(block(1, "series", 10), block(2, "series", 11), block(3, "series", 12), block(4, "samples", 20, 21, 22, 23))
	b.start(Flags{MaxSeries: 2, MaxSamples: 3 * 120})
	require.Len(b, b.hours(read{to: 11}), 2)
	require.Len(b, b.hours(read{from: 20, to: 22}), 3)
	require.Len(b, b.queried(always), 4)
	require.Len(b, b.values("block", always).Values, 4)

	client, err := history.New(history.Config{Shards: [][]string{{b.address}}})
	require.NoError(b, err)
	defer client.Close()
	c := New(b.T, time.Now, 1)
	for tenant, text := range map[string]string{"series": "exceeded series limit: limit 2 violated (got 3)", "samples": "exceeded chunks limit: limit 3 violated (got 4)"} {
		_, err := b.series(read{to: lastHour, series: "__name__=m tenant=" + tenant})
		require.ErrorContains(b, err, text)
		require.Equal(b, codes.ResourceExhausted, status.Code(err), "%v", err)

		c.AddTenant(tenant)
		s := history.Selection{
			Plan:   client.Plan(c.State(), c.State().Tenant(tenant), ring.Period{End: lastHour * hour}, time.Now().UnixMilli(), nil),
			Charge: func(int64) error { return nil }, Failures: &history.Failures{},
			Matchers: []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")},
		}
		s.Tenant.Label = "tenant"
		_, err = client.Series(b.Context(), s, false)
		require.ErrorIs(b, err, history.ErrLimit)
		require.ErrorContains(b, err, "--store.limits.request-"+tenant)
		_, err = client.Labels(b.Context(), s, "block")
		if tenant == "series" {
			require.ErrorIs(b, err, history.ErrLimit)
		} else {
			require.NoError(b, err)
		}
	}
}

func checkCompaction(b *bed) {
	b.write(block(1, "a", 10), block(2, "a", 20), block(3, "b", 30))
	b.start(Flags{})
	require.Equal(b, []int64{10, 20}, b.hours(byID(1, 2)))
	// Block 3 has other labels, block 5 equals block 4, and block 6 has one more source.
	b.write(block(4, "a", 10, 20).from(1, 2, 3), block(5, "a", 10, 20).from(1, 2, 3), block(6, "a", 20, 21).from(2, 9))
	b.awaitBlocks(3, 4, 6)
	require.Empty(b, b.hours(byID(1, 2)), "superseded blocks disappear without a mark or an error")
}

func checkDeletion(b *bed) {
	for n, age := range []time.Duration{0, 2 * time.Hour, 25 * time.Hour} {
		marked := block(n+1, "a", 10)
		b.write(marked)
		require.NoError(b, marked.Mark(b.bucket, time.Now().Add(-age)))
	}
	b.start(Flags{MarkDelay: time.Hour})
	require.Equal(b, []int{1}, b.queried(always))
	b.start(Flags{})
	require.Equal(b, []int{1, 2}, b.queried(always))
	require.NoError(b, os.RemoveAll(filepath.Join(b.bucket, id(1).String())))
	b.awaitBlocks(2)
}

func checkDamage(b *bed) {
	b.write(block(1, "a", 10), block(2, "a", 20), block(3, "a", 30), block(4, "a", 30).from(3, 9), block(5, "a", 40))
	b.truncate(2, "meta.json")
	b.truncate(4, "index")
	b.start(Flags{})
	require.Equal(b, []int{1, 5}, b.queried(always), "a block that cannot be loaded also hides its sources")
	require.Equal(b, []int64{10}, b.hours(read{to: 30}))
	require.NoError(b, os.Remove(filepath.Join(b.bucket, id(5).String(), "chunks", "000001"))) // Thanos does not notice a truncation
	require.Equal(b, []int{1, 5}, b.queried(always))
	_, err := b.series(read{to: 40, series: "__name__=m"})
	require.Error(b, err)
}
