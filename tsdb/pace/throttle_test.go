package pace

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const ms = time.Millisecond

func TestThrottlePausesRegularly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var throttle Throttle
		var pauses []time.Duration // start of each pause, relative to the start of the test
		for range 13 {             // simulate series that take 5 ms each to process
			before := time.Now()
			throttle.Wait()
			if time.Now() != before {
				pauses = append(pauses, before.Sub(began))
			}
			time.Sleep(5 * ms)
		}
		require.Equal(t, []time.Duration{20 * ms, 65 * ms}, pauses)
	})
}

func TestThePauseDependsOnTheLoad(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for name, c := range map[string]struct {
		yields           bool
		cpus             int
		step, busy, want time.Duration // during the time busy, each sleep ends 8 ms late
	}{
		"idle":                 {true, 1, 2 * ms, 0, 2 * ms},
		"a long step":          {true, 1, time.Second, 0, 20 * ms},
		"a burst of writes":    {true, 1, 2 * ms, 30 * ms, 36 * ms},
		"saturated":            {true, 1, 2 * ms, time.Hour, 110 * ms},
		"saturated, many CPUs": {true, 10, 2 * ms, time.Hour, 20 * ms},
		"work that must go on": {false, 1, 20 * ms, time.Hour, 28 * ms},
		"has long slices":      {false, 1, 19 * ms, time.Hour, 0},
	} {
		runtime.GOMAXPROCS(c.cpus)
		synctest.Test(t, func(t *testing.T) {
			throttle := Throttle{Yields: c.yields}
			throttle.Wait()
			time.Sleep(c.step)
			began := time.Now()
			throttle.wait(func(d time.Duration) {
				if time.Since(began) < c.busy {
					d += 8 * ms
				}
				time.Sleep(d)
			})
			require.Equal(t, c.want, time.Since(began), name)
		})
	}
}

func TestHurrySuspendsYielding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		throttle, pauses := Throttle{Yields: true}, 0
		throttle.Wait()
		time.Sleep(yieldingTime)
		end := Hurry()
		throttle.wait(func(time.Duration) { pauses++ })
		end()
		require.Zero(t, pauses)
		throttle.wait(func(time.Duration) { pauses++ })
		require.Equal(t, 1, pauses)
	})
}
