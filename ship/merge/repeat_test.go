package merge

import (
	"testing"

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
