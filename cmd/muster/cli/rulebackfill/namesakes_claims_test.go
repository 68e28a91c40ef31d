package rulebackfill

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASiblingsShortResultAtAnotherTimestampLeavesNoGap(t *testing.T) {
	const spikes = `{record: 'r:a', expr: 'spiky > 0'}`
	n := newTenant(t, group(spikes))
	at := n.timeAt(60) - 21_000
	n.live(t0, t0+2*hour, -21_000, series(`spiky{service="b"}`, at, at+1, rising), series(`spiky{service="b"}`, at+10_000, t0+3*hour, func(float64) float64 { return 0 }))
	require.NotEmpty(t, n.results())
	n.write(always(`m{service="a"}`, 1))
	n.file = group(spikes + `, {record: 'r:a', expr: 'm * 2'}`)
	got := n.backfill()[1]
	require.Zero(t, got.Conflicts)
	require.Equal(t, 120, got.Filled)
}

func TestFormerLabelsDoubleNoSumIfASiblingYieldsThemLaterThatDay(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: 'm + 0'}`))
	n.live(t0, t0+30*minute, 0, always(`m{job="a"}`, 1))
	n.write(series(`other{job="a"}`, t0+45*minute, t0+3*hour, rising))
	n.file = group(`{record: 'r:a', expr: 'label_replace(m + 0, "env", "prod", "", "")'}, {record: 'r:a', expr: 'other + 0'}`)
	n.backfill()
	require.Len(t, n.samples("r:a", n.timeAt(10), n.timeAt(10)), 1)
}
