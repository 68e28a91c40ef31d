package rulebackfill

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheReplacementSparesResultsThatHaveNoInputs(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m}`))
	n.write(series("m", t0-hour, t0+30*minute, rising), series("m", t0+90*minute, t0+3*hour, rising), always("r:a", 5))
	got := n.backfill()[0]
	require.NotZero(t, got.Unchecked)
	require.Equal(t, n.timeAt(119), got.Outdated.EndMs)
	replaced := got.ReplacementOf(got.Outdated)
	require.Less(t, replaced.End.UnixMilli(), t0+36*minute)
	require.Greater(t, replaced.End.UnixMilli(), t0+33*minute)
}

func TestTheReplacementSparesResultsWhoseInputsExpireDuringTheErasure(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m}`))
	n.live(t0, t0+2*hour, 0, always("m", 1))
	n.file = group(`{record: 'r:a', expr: 'm * 2'}`)
	deletes := func(expiredMs int64) int {
		var err error
		n.options.Expired, err = ExpiredOf(expiredMs, nil, nil, 0)
		require.NoError(t, err)
		got := n.backfill()[0]
		require.EqualValues(t, 120, got.Outdated.Count)
		replaced := got.ReplacementOf(got.Outdated)
		return len(n.samples(replaced.Selector, replaced.Start.UnixMilli(), replaced.End.UnixMilli()))
	}
	require.Equal(t, 120, deletes(t0-30*day))
	require.Zero(t, deletes(t0-day), "an erasure takes over two days")
	require.InDelta(t, 55, deletes(t0-7*day+hour), 1)
}
