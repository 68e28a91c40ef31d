package prom

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// writeCounter writes a sample every five minutes between two ages, with the given increase.
func (b *testCluster) writeCounter(key tsdb.Key, from, to time.Duration, increase float64, ls ...string) {
	var samples []sample
	for age := from; age >= to; age -= 5 * time.Minute {
		samples = append(samples, sample{ms(age), increase * float64(len(samples))})
	}
	b.write(key, labels.FromStrings(ls...), samples...)
}

func TestGraphsWithNotesAreCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.writeCounter(b.AddTenant("a"), 12*time.Hour, 0, 1, "__name__", "m")
		for _, expr := range []string{"rate(m[20m])", "sort_desc(m)", "quantile(95, m)", "histogram_quantile(0.9, m)", "rate(m[20m]) / rate(m[1h])"} {
			for refresh, want := range []int{0, 61, 59, 59} {
				got, steps := b.members[0].graph("a", graphOf(expr, 5*time.Minute, time.Hour-time.Duration(max(refresh-1, 0))*5*time.Minute))
				require.Equal(t, want, steps, expr)
				require.Len(t, append(got.Warnings, got.Infos...), 1, expr)
			}
		}
	})
}

func TestACachedNoteEndsWithItsCause(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.writeCounter(b.AddTenant("a"), 16*time.Hour, 12*time.Hour, 1, "__name__", "m")
		hits := 0
		for age := 10 * time.Hour; age > 5*time.Hour; age -= 5 * time.Minute {
			got, steps := b.members[0].graph("a", graphOf("rate(m[20m])", 5*time.Minute, age))
			require.Equal(t, age >= 410*time.Minute, len(got.Infos) == 1, "the graph ends %v ago", age)
			hits += steps
		}
		require.Greater(t, hits, 60*61*9/10)
	})
}

func TestCachedNotesFollowRandomRanges(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.writeCounter(key, 16*time.Hour, 12*time.Hour, 1, "__name__", "early")
		b.writeCounter(key, 9*time.Hour, 530*time.Minute, 1, "__name__", "brief")
		b.writeCounter(key, 6*time.Hour, 0, 1, "__name__", "late")
		rnd := rand.New(rand.NewPCG(1, 2))
		m := b.members[0]
		for range 200 {
			end := time.Duration(rnd.IntN(150)) * 5 * time.Minute
			start := end + time.Duration(25+rnd.IntN(100))*5*time.Minute
			form := fmt.Sprintf("query=%s&start=%d&end=%d&step=300", url.QueryEscape("rate(early[20m]) or rate(brief[20m]) or rate(late[20m])"), ms(start)/1000, ms(end)/1000)
			m.graph("a", form)
		}
		require.Greater(t, testutil.ToFloat64(m.api.metrics.cacheHits), 2*testutil.ToFloat64(m.api.metrics.cacheMisses))
	})
}

func TestALateSampleAddsItsNoteToACachedGraph(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "other"), sample{ms(0), 1})
		form := graphOf("rate(m[20m])", 5*time.Minute, 0)
		b.members[0].requireCachedSteps(0, form)
		b.writeCounter(key, 65*time.Minute, time.Hour, 1, "__name__", "m")
		for range 2 {
			got, steps := b.members[0].graph("a", form)
			require.Len(t, got.Infos, 1)
			require.Greater(t, steps, 50)
		}
	})
}

func TestNotesThatDescribeTheWholeRangeAreExact(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.writeCounter(key, 2*time.Hour, 0, 2, "__name__", "d_bucket", "le", "1")
		b.writeCounter(key, 2*time.Hour, 0, 1, "__name__", "d_bucket", "le", "+Inf")
		for _, expr := range []string{"histogram_quantile(0.9, d_bucket)", "quantile(time(), d_bucket)"} {
			for _, age := range []time.Duration{3 * time.Hour, time.Hour, time.Hour, 0, time.Hour} {
				got, _ := b.members[0].graph("a", graphOf(expr, 5*time.Minute, age))
				require.True(t, age > time.Hour || len(got.Warnings)+len(got.Infos) == 1, expr)
			}
		}
	})
}

func TestAnEndedNoteDisplacesNoOther(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		terms := []string{"rate(ended[20m])"}
		b.writeCounter(key, 6*time.Hour, 350*time.Minute, 1, "__name__", "ended")
		for i := range maxAnnotations {
			b.writeCounter(key, 6*time.Hour, 0, 1, "__name__", fmt.Sprint("m", i))
			terms = append(terms, fmt.Sprintf("rate(m%d[20m])", i))
		}
		for _, age := range []time.Duration{time.Hour, 0} {
			got := ask(t, b.members[0].api.Tenant("a"), "query_range", graphOf(strings.Join(terms, " or "), 5*time.Minute, age))
			require.Equal(t, age > 0, strings.Contains(strings.Join(got.Infos, " "), "omitted"))
		}
	})
}

func TestRangesOfOneExpressionStayCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.writeCounter(b.AddTenant("a"), 12*time.Hour, 0, 1, "__name__", "m")
		for refresh, want := range []int{0, 59, 59} {
			for _, age := range []time.Duration{10 * time.Minute, 6 * time.Hour} {
				b.members[0].requireCachedSteps(want, graphOf("m", 5*time.Minute, age-time.Duration(refresh)*5*time.Minute))
			}
		}
	})
}
