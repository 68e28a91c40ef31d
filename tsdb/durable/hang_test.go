package durable

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPendingReportsTheOldestUnfinishedOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pending
		first := p.Begin()
		time.Sleep(time.Second)
		second := p.Begin()
		p.Begin()()
		time.Sleep(time.Second)
		require.Equal(t, 2*time.Second, p.Age())
		first()
		require.Equal(t, time.Second, p.Age())
		second()
		require.Zero(t, p.Age())
	})
}

func TestAReadingOutlastsAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reading[int]
		require.Equal(t, 1, r.Get(func() int { return 1 }))
		disk, began := make(chan int), time.Now()
		for range 10 {
			require.Equal(t, 1, r.Get(func() int { return <-disk }))
		}
		require.Equal(t, readingTimeout, time.Since(began))
		disk <- 2
		synctest.Wait()
		require.Equal(t, 3, r.Get(func() int { return 3 }))
	})
}
