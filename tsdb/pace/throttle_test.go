package pace

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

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
			time.Sleep(5 * time.Millisecond)
		}
		if want := []time.Duration{20 * time.Millisecond, 65 * time.Millisecond}; !slices.Equal(pauses, want) {
			t.Errorf("pauses after %v, want %v", pauses, want)
		}
	})
}
