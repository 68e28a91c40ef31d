package resultcache

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom/pieces"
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
	c.Put(key("small", 0), &Entry{ResultBytes: c.MaxEntryBytes() - itemBytes})
	c.Put(key("small", 1), &Entry{ResultBytes: c.MaxEntryBytes()})
	for i := range int64(1000) {
		c.Put(key("large", i), &Entry{ResultBytes: 10_000})
		require.NotNil(t, c.Get(key("large", 0)), "an entry that is in use")
		require.LessOrEqual(t, c.Stats().Bytes, int64(limit))
	}
	require.NotNil(t, c.Get(key("small", 0)))
	require.Nil(t, c.Get(key("small", 1)))
	require.Nil(t, c.Get(key("large", 1)))
	require.Greater(t, c.Stats().Evictions, int64(900))
}
