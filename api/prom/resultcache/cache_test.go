package resultcache

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/tsdb"
)

func TestOnlyStepsWithUnchangedStampsAreReused(t *testing.T) {
	inputs := func(stamps [][3]int64) []Input {
		var all []tsdb.Stamp
		for _, s := range stamps {
			all = append(all, tsdb.Stamp{ID: uint64(s[0]), Mint: s[1], Maxt: s[2]})
		}
		return []Input{NewInput(pieces.Reach{From: -19}, all)}
	}
	for name, c := range map[string]struct {
		before, after [][3]int64
		start         int64
		want          string // + for each reused step
	}{
		"the same stamps in another order": {[][3]int64{{1, 0, 9}, {2, 0, 70}}, [][3]int64{{2, 0, 70}, {1, 0, 9}, {2, 0, 70}}, 0, "++++++++"},
		"a new stamp at a step":            {nil, [][3]int64{{1, 30, 30}}, 0, "+++--+++"},
		"a removed stamp after a step":     {[][3]int64{{1, 31, 31}}, nil, 0, "++++--++"},
		"a longer part of a block":         {[][3]int64{{1, 0, 30}}, [][3]int64{{1, 0, 31}}, 0, "++++--++"},
		"a block that the query clips":     {[][3]int64{{1, -19, 70}}, [][3]int64{{1, 1, 90}}, 20, "++++++--"},
		"one new step":                     {nil, nil, 10, "++++++--"},
		"one older step":                   {nil, nil, -10, "--++++++"},
		"a restart":                        {[][3]int64{{1, math.MinInt64, math.MaxInt64}}, nil, 0, "--------"},
	} {
		e := Entry{Steps: pieces.Steps{Interval: 10, Count: 8}, Inputs: inputs(c.before)}
		var got []rune
		for _, valid := range e.Reusable(pieces.Steps{Start: c.start, Interval: 10, Count: 8}, inputs(c.after)) {
			got = append(got, map[bool]rune{true: '+', false: '-'}[valid])
		}
		require.Equal(t, c.want, string(got), name)
	}
}

func TestALargeTenantEvictsOnlyItsOwnEntries(t *testing.T) {
	const limit = 1 << 20
	c := New(limit)
	key := func(tenant string, i int64) Key { return Key{Tenant: tsdb.Key{Tenant: tenant}, Phase: i} }
	entry := func(bytes int64) *Entry {
		return &Entry{Steps: pieces.Steps{Interval: 1, Count: 2}, ResultBytes: bytes}
	}
	c.Put(key("small", 0), entry(c.MaxEntryBytes()-itemBytes))
	c.Put(key("small", 1), entry(c.MaxEntryBytes()))
	c.Put(key("large", 0), entry(10_000))
	for i := range int64(1000) {
		c.Put(key("large", i+1), entry(10_000))
		require.Len(t, c.Get(key("large", 0)), 1, "an entry that is refreshed")
		c.Put(key("large", 0), entry(10_000))
		require.LessOrEqual(t, c.Stats().Bytes, int64(limit))
	}
	require.NotEmpty(t, c.Get(key("small", 0)))
	require.Empty(t, c.Get(key("small", 1)))
	require.Empty(t, c.Get(key("large", 1)))
	require.Greater(t, c.Stats().Evictions, int64(900))
}

const minute = 60_000

func TestAKeyKeepsOneEntryForEachRange(t *testing.T) {
	const day = 1440
	for name, ranges := range map[string][][2]int{ // the first step and the number of steps
		"a day and the day before":   {{day, day + 1}, {0, day + 1}},
		"a day, shifted by 2 hours":  {{120, day + 1}, {0, day + 1}},
		"six hours, a day, and week": {{7*day - 360, 361}, {6 * day, day + 1}, {0, 7*day + 1}},
		"each day of a week":         {{0, day}, {day, day}, {2 * day, day}, {3 * day, day}, {4 * day, day}, {5 * day, day}, {6 * day, day}},
	} {
		c := New(1 << 20)
		for refresh := range 100 {
			for _, r := range ranges {
				steps := pieces.Steps{Start: int64(r[0]+refresh) * minute, Interval: minute, Count: r[1]}
				_, valid := Best(c.Get(Key{}), steps, nil)
				if refresh > 0 {
					require.GreaterOrEqual(t, CountTrue(valid), steps.Count-pieces.MinSteps, name)
				}
				c.Put(Key{}, &Entry{Steps: steps, Lag: int64(refresh)*minute - steps.End()})
			}
			require.LessOrEqual(t, len(c.Get(Key{})), len(ranges), name)
		}
	}
}

func TestARareRefreshReplacesItsPredecessor(t *testing.T) {
	c := New(1 << 20)
	for hour := range int64(10) {
		c.Put(Key{}, &Entry{Steps: pieces.Steps{Start: hour * 60 * minute, Interval: minute, Count: 181}, Lag: hour % 2 * 50_000})
		require.Len(t, c.Get(Key{}), 1)
	}
}

func TestTheRangesOfAKeyAreLimited(t *testing.T) {
	c := New(1 << 20)
	for i := range int64(100) {
		c.Put(Key{}, &Entry{Steps: pieces.Steps{Start: 10 * i, Interval: 1, Count: 10}, Lag: -i * minute})
	}
	entries := c.Get(Key{})
	require.Len(t, entries, maxRanges)
	require.EqualValues(t, 990, entries[0].Steps.Start)
	for _, e := range entries {
		c.Delete(Key{}, e)
	}
	require.Zero(t, c.Stats().Bytes)
	require.Empty(t, c.items)
}

// querySummaries does what a query with summaries of the given size does, and reports whether it found them.
func querySummaries(c *Cache, tenant string, selector int, bytes int64) (isHit bool) {
	key := Key{Tenant: tsdb.Key{Tenant: tenant}, Phase: int64(selector), Summaries: summary.KindOf("rate")}
	steps := pieces.Steps{Interval: 1, Count: 50}
	known := c.Get(key)
	if len(known) == 0 || (known[0].IsPlaceholder() && !c.HasSpaceFor(key, known[0])) {
		c.Put(key, &Entry{Steps: steps, Wanted: bytes})
		return false
	}
	c.Put(key, &Entry{Steps: steps, Summaries: &summary.Table{}, ResultBytes: bytes})
	return !known[0].IsPlaceholder()
}

// evaluateRules queries 100 selectors, each with a fortieth of the cache, and returns the number of hits.
func evaluateRules(c *Cache, tenant string, first int) (hits int) {
	for _, i := range rand.New(rand.NewPCG(c.puts, 0)).Perm(100) { // the order varies, because groups run concurrently
		if querySummaries(c, tenant, first+i, c.limit/40) {
			hits++
		}
	}
	return hits
}

func TestSummariesThatDoNotFitLeaveTheOthersCached(t *testing.T) {
	c := New(32 << 20)
	evaluateRules(c, "a", 0)
	evaluateRules(c, "a", 0)
	for range 10 {
		require.GreaterOrEqual(t, evaluateRules(c, "a", 0), 38)
	}
	require.Zero(t, c.Stats().Evictions)

	for range 4 {
		evaluateRules(c, "a", 100)
	}
	require.GreaterOrEqual(t, evaluateRules(c, "a", 100), 38, "new rules replace the deleted rules")

	var a, b int
	for range 4 {
		a, b = evaluateRules(c, "a", 100), evaluateRules(c, "b", 0)
	}
	require.GreaterOrEqual(t, min(a, b), 18, "another tenant gets its half")
}

func TestSummariesDoNotKeepGraphsOutOfTheCache(t *testing.T) {
	c := New(32 << 20)
	graph := func(i int) Key { return Key{Tenant: tsdb.Key{Tenant: "a"}, Phase: int64(i)} }
	for round := range 10 {
		hits := evaluateRules(c, "a", 0)
		if round < 3 {
			continue
		}
		require.GreaterOrEqual(t, hits, 20)
		for i := range 15 {
			require.Equal(t, round > 3, len(c.Get(graph(i))) == 1)
			c.Put(graph(i), &Entry{Steps: pieces.Steps{Interval: 1, Count: 2}, ResultBytes: c.limit / 40})
		}
	}
}

func TestSummariesThatAreTooLargeStayAPlaceholder(t *testing.T) {
	for _, excess := range []int64{0, 1 << 20} { // 0 is too large only with the entry's overhead
		c := New(32 << 20)
		for range 5 {
			require.False(t, querySummaries(c, "a", 0, c.MaxEntryBytes()+excess))
			require.EqualValues(t, itemBytes, c.Stats().Bytes)
		}
	}
}
