package ingest

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// Late samples of any age wait for a compaction of the out-of-order head.
func TestWaitingRecentLateSamplesDoNotDelayCurrentSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		began := now()
		b := newSlowBed(t, 3, 0, func(at int64) time.Duration {
			if at < began {
				return 20 * time.Second
			}
			return 0
		})
		var late sync.WaitGroup
		defer late.Wait()
		late.Go(func() { b.offer(150, 50*time.Millisecond, 2*time.Minute) })
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, 30, b.offer(30, 100*time.Millisecond, 0))
	})
}

// The replicas are idle, and respond well within the quorum timeout.
func TestSlowResponsesOfIdleReplicasDoNotLimitThroughput(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newSlowBed(t, 3, 0, func(int64) time.Duration { return 2 * time.Second })
		require.Equal(t, 600, b.offer(600, 20*time.Millisecond, 0))
	})
}
