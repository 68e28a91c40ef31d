package roster

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const threeDays = 72 * time.Hour

var noLog = slog.New(slog.DiscardHandler)

// newClock returns a Clock, and a pointer through which the test sets how far its wall clock is
// ahead.
func newClock(t *testing.T) (c *Clock, ahead *time.Duration) {
	ahead = new(time.Duration)
	return &Clock{
		Own: func() time.Time { return time.Now().Add(*ahead) }, FSM: consensus.NewFSM(t.Context(), noLog, func() {}),
		Contacts: NewContacts(3 * time.Second), Timing: timing.Timing{}.WithDefaults(),
	}, ahead
}

func hear(c *Clock, ahead time.Duration) {
	c.Hear(&clusterpb.HeartbeatResponse{ClockMs: time.Now().Add(ahead).UnixMilli()}, time.Now(), 0)
}

func requireAhead(t *testing.T, want time.Duration, got time.Time) {
	t.Helper()
	require.Equal(t, want, time.Until(got))
}

func TestTheClockIsComparedWithTheMedian(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClock(t)
		// The leader's clock is 4s behind this node's clock, and the median is 3s ahead of the
		// leader's.
		c.Hear(&clusterpb.HeartbeatResponse{ClockMs: time.Now().Add(-4 * time.Second).UnixMilli(), MedianOffsetMs: 3000}, time.Now(), 0)
		require.Equal(t, time.Second, c.Offset())
	})
}

func TestAStepOfTheOwnClockDoesNotMoveTheClusterTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ahead := newClock(t)
		hear(c, 0)
		*ahead = threeDays
		time.Sleep(time.Second)
		requireAhead(t, 0, c.Now())
		requireAhead(t, 0, c.DeletionTime())
		require.True(t, c.IsWrong(), "before the next heartbeat")
		var told clusterpb.HeartbeatResponse
		c.Tell(&told)
		require.Equal(t, time.Now().UnixMilli(), told.GetClockMs()+told.GetMedianOffsetMs())
	})
}

func TestNothingIsDeletedWhileTheTimeOrTheStateIsInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClock(t)
		require.Zero(t, c.DeletionTime(), "before the first heartbeat")
		c.Hear(&clusterpb.HeartbeatResponse{ClockMs: time.Now().UnixMilli(), ClockInDoubt: true}, time.Now(), 0)
		require.Zero(t, c.DeletionTime(), "the clocks differ")
		c.Hear(&clusterpb.HeartbeatResponse{ClockMs: time.Now().UnixMilli(), Revision: 7}, time.Now(), 0)
		require.Zero(t, c.DeletionTime(), "the leader has a newer state")
		hear(c, 0)
		require.NotZero(t, c.DeletionTime())
		time.Sleep(time.Minute)
		require.Zero(t, c.DeletionTime(), "the leader is silent")
		requireAhead(t, 0, c.Earliest())
	})
}

func TestAStepOfAllClocksCountsOnlyIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClock(t)
		hear(c, 0)
		for _, step := range []time.Duration{threeDays, 0, threeDays, 2 * threeDays} {
			hear(c, step)
			time.Sleep(59 * time.Minute)
			hear(c, step)
			requireAhead(t, step, c.Now())
			requireAhead(t, 0, c.DeletionTime())
		}
		time.Sleep(time.Minute)
		hear(c, 2*threeDays)
		requireAhead(t, 2*threeDays, c.DeletionTime())
		hear(c, 0)
		requireAhead(t, 0, c.DeletionTime())
	})
}

func TestABootWithAWrongClockIsAStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "clock.json")
		before, _ := newClock(t)
		hear(before, 0)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		before.SaveRegularly(ctx, file, noLog)

		after, ahead := newClock(t)
		*ahead = threeDays
		after.Load(file, noLog)
		hear(after, threeDays)
		require.WithinRange(t, after.DeletionTime(), time.Now().Add(-MaxClockOffset), time.Now())
	})
}
