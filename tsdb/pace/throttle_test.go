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
		"a burst of writes":    {true, 1, 2 * ms, 30 * ms, 40 * ms},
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

// lateSleep is a sleep on a saturated node.
func lateSleep(d time.Duration) { time.Sleep(d + 8*ms) }

func TestALongTaskWaitsOutABriefOverload(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		throttle := Throttle{Yields: true}
		pause := func(sleep func(time.Duration)) time.Duration {
			throttle.Wait()
			time.Sleep(yieldingTime)
			began := time.Now()
			throttle.wait(sleep)
			return time.Since(began)
		}
		for range 100 {
			require.Equal(t, yieldingTime, pause(time.Sleep))
		}
		require.Equal(t, 1010*ms, pause(lateSleep))
		require.Equal(t, 110*ms, pause(lateSleep), "the overload lasts")
	})
}

func TestWorkGoesOnAtSaturation(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const work = time.Second
		throttle, began := Throttle{Yields: true}, time.Now()
		for range work / ms {
			throttle.wait(lateSleep)
			time.Sleep(ms)
		}
		require.InDelta(t, 0.02, work.Seconds()/time.Since(began).Seconds(), 0.01)
	})
}

func TestHurryEndsAWaitForAnIdleCPU(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		throttle, pauses := Throttle{Yields: true}, 0
		throttle.Wait()
		time.Sleep(yieldingTime)
		throttle.wait(func(d time.Duration) {
			pauses++
			if pauses == 3 {
				t.Cleanup(Hurry())
			}
			lateSleep(d)
		})
		require.Equal(t, 3, pauses)
	})
}
