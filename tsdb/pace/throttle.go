// Package pace slows background work down, so that writes find a free processor.
package pace

import "time"

const (
	workTime  = 20 * time.Millisecond
	pauseTime = 20 * time.Millisecond
)

// Throttle pauses long background work for pauseTime after each workTime, so that
// writes find a free processor meanwhile. Its zero value is ready.
type Throttle struct {
	since time.Time // when the work since the last pause began
}

// Wait pauses if it is time to.
func (t *Throttle) Wait() {
	switch now := time.Now(); {
	case t.since.IsZero():
		t.since = now
	case now.Sub(t.since) >= workTime:
		time.Sleep(pauseTime)
		t.since = time.Time{}
	}
}
