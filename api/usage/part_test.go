package usage

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ring"
)

// A replica that has just been given a slot is missing each series until its next sample arrives,
// so usage reports count the slot's series on another replica if possible.
func TestAReplicaCountsWhenItHasAllSeries(t *testing.T) {
	const moved = int64(1_790_000_000_000)
	table, err := ring.Empty(1, 1, 1, 0)
	require.NoError(t, err)
	for rev, replicas := range [][]ring.Store{{2, 3}, {1, 2, 3}} {
		step := ring.Step{Replicas: ring.SetOf(replicas...), Quorum: 1, Base: table.Slot(0).Changed}
		table, err = table.Apply([]ring.Step{step}, uint64(rev+2), moved*int64(rev))
		require.NoError(t, err)
	}
	for _, c := range []struct {
		name          string
		live, unready []ring.Store
		after         time.Duration
		want          ring.Store
		since         int64
	}{
		{"just moved", []ring.Store{1, 2, 3}, nil, time.Minute, 2, math.MinInt64},
		{"settled", []ring.Store{1, 2, 3}, nil, settleTime, 1, moved},
		{"alone", []ring.Store{1}, nil, time.Minute, 1, moved},
		{"dead", []ring.Store{3}, nil, time.Hour, 3, math.MinInt64},
		{"nobody", nil, nil, time.Hour, 0, 0},
		{"replays", []ring.Store{1, 2, 3}, []ring.Store{1, 2}, time.Hour, 3, math.MinInt64},
		{"all replay", []ring.Store{1, 2}, []ring.Store{1, 2}, time.Hour, 1, moved},
		{"replays or just moved", []ring.Store{1, 2}, []ring.Store{2}, time.Minute, 1, moved},
	} {
		p := parts{live: map[ring.Store]bool{}, unready: map[ring.Store]bool{}, at: moved + c.after.Milliseconds(), settle: settleTime}
		for _, st := range c.live {
			p.live[st] = true
		}
		for _, st := range c.unready {
			p.unready[st] = true
		}
		got, since := p.countsAt(table, 0)
		require.Equal(t, c.want, got, c.name)
		require.Equal(t, c.since, since, c.name)
	}
}
