package arrivals

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAGapIncludesTheBacklogOfASenderThatRetriesLater(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.send(2*time.Minute, time.Second, 0)
		time.Sleep(7 * time.Minute)
		b.send(MaxBackoff/2, time.Second, 0)
		b.send(2*time.Minute, time.Second, 0, 6*time.Minute)
		require.True(t, b.hasGap())
	})
}

func TestUnevenlySpreadScrapesAreNoGap(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		for round := range 8 { // three targets, each scraped every five minutes
			for _, pause := range []time.Duration{70 * time.Second, 70 * time.Second, 160 * time.Second} {
				gap := b.send(pause, pause, 0)
				require.False(t, gap && round > 5)
			}
		}
	})
}

func TestAnHourlyJobDoesNotCountAsStopped(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		for range 5 {
			b.send(3*time.Minute, 15*time.Second, 0)
			time.Sleep(57 * time.Minute)
		}
		require.Empty(t, b.reader.Stopped())
	})
}

func TestANodeThatWasAwayDoesNotBackdateAGap(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.send(time.Minute, time.Second, 0)
		away := b.start("away", nil)
		away.merge(b.reader.export(true))
		b.send(20*time.Minute, time.Second, 0)
		stopped := time.Now()
		time.Sleep(3 * time.Minute)
		away.Stored("a", stopped.UnixMilli()) // the backlog begins before the node's first exchange
		time.Sleep(roundLength + time.Second)
		b.reader.merge(away.export(true))
		require.WithinDuration(t, stopped, b.status().Gap.From.Time(), time.Minute)
	})
}
