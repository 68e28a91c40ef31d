package merge

import (
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

func TestACopyOmitsOnlyOutvotedValues(t *testing.T) {
	inputs := func() []Input {
		all := []Input{
			input("a", false, point{t: 1, f: 1}, point{t: 2, f: 9}, point{t: 3, f: 3}, point{t: 4, f: 4}),
			input("b", true, point{t: 1, f: 1}, point{t: 2, f: 5}, point{t: 3, f: 7}),
			input("c", false, point{t: 1, f: 8}, point{t: 2, f: 5}, point{t: 5, f: 5}),
		}
		all[1].VoteOnly, all[2].VoteOnly = true, true
		return all
	}
	o := options()
	require.ErrorIs(t, Check(t.Context(), inputs(), o), ErrOutvoted)
	require.Equal(t, map[int64]string{1: "1", 3: "3", 4: "4"}, merged(t, inputs()...))

	o.Absent = 2 // three of five replicas may have acknowledged the value 9
	require.NoError(t, Check(t.Context(), inputs(), o))
	result, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), inputs(), o)
	require.NoError(t, err)
	require.EqualValues(t, 4, result.Stats.NumSamples)
}
