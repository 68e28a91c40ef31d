package servicemanager

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHungNodeIsNotReportedAsAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notified := make(chan string, 100)
		var hung atomic.Bool
		r := reporter{
			get: func(ctx context.Context, path string) (string, error) {
				if hung.Load() {
					<-ctx.Done()
					return "", ctx.Err()
				}
				return "answer of " + path, nil
			},
			notify:   func(state string) { notified <- state },
			interval: 10 * time.Second,
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); r.run(ctx) }()
		during := func(d time.Duration) (all []string) {
			time.Sleep(d)
			synctest.Wait()
			for len(notified) > 0 {
				all = append(all, <-notified)
			}
			return all
		}
		const status = "STATUS=answer of /-/ready"
		require.Equal(t, []string{"READY=1", status}, during(time.Second))
		require.Equal(t, []string{"WATCHDOG=1", status}, during(10*time.Second))
		hung.Store(true)
		require.Empty(t, during(time.Minute))
		hung.Store(false)
		require.Contains(t, during(30*time.Second), "WATCHDOG=1")
		stop()
		<-done
		require.Equal(t, []string{"STOPPING=1\nSTATUS=is stopping"}, during(0))
	})
}
