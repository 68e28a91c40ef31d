package merge

import (
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

func TestALateBlockRepeatsOnlyValuesThatCannotHaveBeenOutvoted(t *testing.T) {
	shipped := func(node string, v float64) Input { return input(node, true, point{t: 2, f: v}) }
	fetched := func(node string, v float64) Input {
		in := shipped(node, v)
		in.Fetched = true
		return in
	}
	for name, c := range map[string]struct {
		inputs []Input
		absent int
		want   string
	}{
		"a quorum":                    {[]Input{shipped("a", 5), shipped("b", 5)}, 1, "5"},
		"a majority":                  {[]Input{shipped("a", 5), shipped("b", 5), shipped("c", 9)}, 0, "5"},
		"moved replicas":              {[]Input{fetched("a", 5), fetched("b", 5)}, 0, "5"},
		"a voter is absent":           {[]Input{shipped("b", 5), shipped("c", 9)}, 1, ""},
		"the majority has expired":    {[]Input{shipped("c", 9)}, 0, ""},
		"a copy is no vote":           {[]Input{shipped("b", 5), shipped("c", 9), fetched("d", 9)}, 1, ""},
		"a copy and an absent quorum": {[]Input{shipped("c", 9), fetched("d", 9)}, 2, ""},
	} {
		o := options()
		o.Repeat.Quorum, o.Absent = 2, c.absent
		got := mergedWith(t, o, append(c.inputs, input("c", false, point{t: 1, f: 1}))...)
		require.Equal(t, []string{"1", c.want}, []string{got[1], got[2]}, name)
	}
}

func TestALateBlockStaysWithinItsWindow(t *testing.T) {
	o := options()
	o.Repeat.MinTime, o.Repeat.MaxTime = 10, 20
	got := mergedWith(t, o, input("a", true, point{t: 1}), input("a", true, point{t: 9}, point{t: 10}),
		input("a", true, point{t: 19}, point{t: 20}), input("a", false, point{t: 15}))
	require.Equal(t, map[int64]string{10: "0", 15: "0", 19: "0"}, got)
}

func TestAResultReportsWhetherItOmitsAWaitingSample(t *testing.T) {
	ofOtherSeries := func(shipped bool) Input {
		series := encode(labels.FromStrings("__name__", "other"), []point{{t: 2}})
		return Input{Node: "b", Shipped: shipped, Series: &listSet{n: 1, series: func(int) storage.ChunkSeries { return series }}}
	}
	late := func() Input { return input("a", false, point{t: 1}, point{t: 3}) }
	for name, c := range map[string]struct {
		inputs []Input
		quorum int
		omits  bool
	}{
		"nothing is shipped":            {[]Input{late(), ofOtherSeries(false)}, 1, false},
		"another series is shipped":     {[]Input{late(), ofOtherSeries(true)}, 1, false},
		"another sample is shipped":     {[]Input{late(), input("b", true, point{t: 2})}, 2, false},
		"a shipped sample is repeated":  {[]Input{late(), input("b", true, point{t: 3})}, 2, false},
		"a shipped sample is left out":  {[]Input{late(), input("b", true, point{t: 3})}, 3, true},
		"a waiting series is unchanged": {[]Input{late(), ofOtherSeries(false), ofOtherSeries(true)}, 1, true},
	} {
		o := options()
		o.Repeat.Quorum = c.quorum
		result, err := Write(t.Context(), filepath.Join(t.TempDir(), "out"), ulid.Make(), c.inputs, o)
		require.NoError(t, err, name)
		require.Equal(t, c.omits, result.OmitsWaiting, name)
	}
}
