package prom

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// requireNoSlowerThanASelect makes the last member take some time to open a tenant, and asks the first for a graph.
func (b *testCluster) requireNoSlowerThanASelect(delay time.Duration, expr string) {
	b.members[len(b.members)-1].opening = func(tsdb.Key) error { time.Sleep(delay); return nil }
	took := func(more string) time.Duration {
		defer time.Sleep(time.Hour) // for the member's abandoned reads
		began := time.Now()
		ask(b.t, b.members[0].api.Tenant("a"), "query_range", graphOf(expr, 10*time.Second, 0)+more).requireComplete(b.t)
		return time.Since(began)
	}
	selected, folded := took("&stats=true"), took("")
	require.Less(b.t, folded, selected+time.Second)
}

func TestTheFoldsOfAQueryWaitForAMemberTogether(t *testing.T) {
	for name, delay := range map[string]time.Duration{"slow": 5 * time.Second, "hung": 10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3, 3, foldOnMembers)
				b.writeFoldable(b.AddTenant("a"), "__name__", "m")
				b.requireNoSlowerThanASelect(delay, "sum(m) + count(m) + min(m) + max(m)")
			})
		})
	}
}

func TestAFoldWithManyGroupsWaitsForASlowMemberOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, func(c *Config) { c.FoldsOnMembers = true })
		b.writeFoldable(b.AddTenant("a"), "__name__", "m")
		b.requireNoSlowerThanASelect(5*time.Second, "sum by (i) (m)")
	})
}

// The member computes for seconds, which takes no time in a bubble.
func TestAMemberThatEvaluatesLongWindowsIsNotSilent(t *testing.T) {
	testkit.Long(t)
	b := newTestCluster(t, 2, 2, foldOnMembers, func(c *Config) { c.MemberTimeout = 1500 * time.Millisecond })
	samples := make([]sample, 40_000)
	for i := range samples {
		samples[i] = sample{ms(time.Hour) + int64(i), float64(i % 7)}
	}
	b.members[1].write(b.AddTenant("a"), seriesM, samples...)
	form := fmt.Sprintf("query=max(stddev_over_time(m[2h]))&start=%d&end=%d&step=0.1", ms(1000*time.Second)/1000, base.Unix())
	ask(t, b.members[0].api.Tenant("a"), "query_range", form).requireComplete(t)
}

// requireFitsWhereASelectFits asks for an instant query with each budget in a range, in MiB.
func (b *testCluster) requireFitsWhereASelectFits(expr string, least, most float64) {
	var refused []string
	fitted := 0
	for mebibytes := least; mebibytes <= most; mebibytes += (most - least) / 16 {
		b.setBudget(int64(mebibytes * (1 << 20)))
		if b.members[0].query("a", expr, "stats", "true").code != http.StatusOK {
			continue
		}
		fitted++
		if got := b.members[0].query("a", expr); got.code != http.StatusOK {
			refused = append(refused, fmt.Sprint(mebibytes, " MiB: ", got.code, " ", got.Type))
		}
	}
	require.NotZero(b.t, fitted)
	require.Empty(b.t, refused, "a select fits into %d budgets", fitted)
}

// The first member has one more sample of each series, and a value that only the engine adds ends the fold.
func TestAnAbandonedFoldReturnsTheMemoryOfDifferingSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, func(c *Config) { c.FoldsOnMembers = true })
		key := b.AddTenant("a")
		for i := range 3000 {
			ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
			b.write(key, ls, sample{ms(time.Minute), 1})
			b.members[0].write(key, ls, sample{ms(0), 1})
		}
		b.members[0].write(key, seriesM, sample{ms(0), math.MaxFloat64})
		b.requireFitsWhereASelectFits("sum without (i) (m)", 8, 24)
	})
}

func TestTheChunksOfAFoldedSelectorLeaveTheHeap(t *testing.T) {
	const expr = "topk(1, max_over_time(m[5m])) / topk(1, count_over_time(m[5m]))"
	t.Run("small", func(t *testing.T) {
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestCluster(t, 1, 1)
			writeDense(b.AddTenant("a"), b.members...)
			b.requireFitsWhereASelectFits(expr, 4, 12)
		})
	})
	t.Run("beside a deletion", func(t *testing.T) {
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestCluster(t, 1, 1, func(c *Config) { c.FoldsOnMembers = true })
			writeDense(b.AddTenant("a"), b.members...)
			b.deleteSeries("i", "0", time.Hour, 0)
			b.requireFitsWhereASelectFits(expr, 4, 12)
		})
	})
}

// One node has cached all steps but the last, which is too small for a fold.
func TestEqualValuesAreRankedAlikeWithAndWithoutCachedSteps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		for i := range 40 {
			var samples []sample
			for age := 6 * time.Hour; age >= 0; age -= 5 * time.Minute {
				samples = append(samples, sample{ms(age), float64(1 + i/39)})
			}
			b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprintf("%02d", i)), samples...)
		}
		graph := func(m *member, age time.Duration) string {
			return ask(t, m.api.Tenant("a"), "query_range", graphOf("topk(2, m)", 5*time.Minute, age)).requireComplete(t)
		}
		graph(b.members[0], 5*time.Minute)
		require.Equal(t, graph(b.members[1], 0), graph(b.members[0], 0))
	})
}

func TestAFoldKeepsSamplesThatLeaveTheHeadBetweenItsRounds(t *testing.T) {
	compact := func(m *member, key tsdb.Key) error { return m.DB.Cut(m.cluster.t.Context(), key) }
	evict := func(m *member, key tsdb.Key) error {
		_, err := m.DB.EvictMoved(m.cluster.t.Context(), key, 0, func(uint64) bool { return true })
		return err
	}
	for name, c := range map[string]struct {
		move  func(*member, tsdb.Key) error
		pause time.Duration
		folds float64
	}{
		"a compaction waits":            {compact, 5 * time.Second, 1},
		"a compaction cancels the read": {compact, 3 * time.Minute, 0},
		"an eviction waits":             {evict, 5 * time.Second, 1},
		"an eviction cancels the read":  {evict, 3 * time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3, 3, foldOnMembers, func(c *Config) { c.MemberTimeout = time.Hour })
				settings := state.DefaultSettings()
				settings.QueryTimeoutMs = new(time.Hour.Milliseconds())
				b.Apply(&clusterpb.PutSettings{Settings: settings})
				key, m, moving := b.AddTenant("a"), b.members[0], b.members[1]
				b.writeFoldable(key, "__name__", "m")
				b.write(key, labels.FromStrings("__name__", "m", "i", "7"), sample{ms(90 * time.Second), 1000}) // late
				moving.write(key, seriesM, sample{ms(time.Minute), 5})                                          // differs
				moved := make(chan error, 1)
				moving.betweenRounds(func(context.Context) error {
					go func() { moved <- c.move(moving, key) }()
					time.Sleep(c.pause)
					return nil
				})
				got, _ := m.summarised(m.api.Tenant("a"), "query_range", graphOf("sum(sum_over_time(m[2m]))", 10*time.Second, 0))
				got.requireComplete(t)
				require.NoError(t, <-moved)
				require.Zero(t, moving.DB.Series(key))
				require.Equal(t, c.folds, testutil.ToFloat64(m.api.metrics.memberFolds))
			})
		})
	}
}
