package usage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHistoryDoesNotWaitForAWrongClock(t *testing.T) {
	for _, c := range []struct {
		name string
		ends []int64
		want int64
	}{
		{"nobody knows the tenant", []int64{0, 0}, 0},
		{"one is a minute behind", []int64{1000, 999, 1000}, 999},
		{"one is far behind", []int64{1000, 980, 1001}, 1000},
		{"one of two is far behind", []int64{980, 1000}, 1000},
		{"one is far ahead", []int64{1000, 1020, 1001}, 1000},
		{"one does not know the tenant", []int64{0, 1000}, 1000},
	} {
		var hours []hour
		for _, end := range c.ends {
			hours = append(hours, hour{End: end, Acknowledged: []uint64{60}})
		}
		require.Equal(t, c.want*time.Minute.Milliseconds(), historyOf(hours, false).EndMS, c.name)
	}
}

func TestMinutesOfANodeThatIsDownAreUnknownRatherThanSmaller(t *testing.T) {
	// The node that is now down was running only during the first minute.
	h := historyOf([]hour{{End: 1000, Acknowledged: []uint64{60, 120}, Series: []uint32{5, 10}, Shares: []float32{.5, 1}}}, true)
	require.Equal(t, []*float64{nil, new(2.0)}, h.SamplesPerSecond[hourMinutes-2:])
	require.Equal(t, []*float64{new(10.0), new(10.0)}, h.Series[hourMinutes-2:])
}
