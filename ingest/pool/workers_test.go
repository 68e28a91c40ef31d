package pool

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestWorkersRunEverythingAtOnceAndKeepFewGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 10
		w := NewWorkers()
		var started, ended atomic.Int32
		start := func() (finish func()) {
			done := make(chan struct{})
			for range n {
				w.Go(func() {
					started.Add(1)
					<-done
					ended.Add(1)
				})
			}
			synctest.Wait()
			return func() { close(done) }
		}
		finish := start()
		require.EqualValues(t, n, started.Load(), "a blocked function must not delay others")
		finish()
		synctest.Wait()
		require.EqualValues(t, maxIdleWorkers, w.idle.Load())

		finish = start()
		require.EqualValues(t, 2*n, started.Load())
		require.Zero(t, w.idle.Load(), "idle goroutines are reused")
		go finish()
		w.Close()
		require.EqualValues(t, 2*n, ended.Load())
	})
}
