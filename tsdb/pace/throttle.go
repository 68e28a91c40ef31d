// Package pace throttles background work, to leave CPU time for writes, and reports its progress.
package pace

import "time"

const (
	workTime  = 20 * time.Millisecond
	pauseTime = 20 * time.Millisecond
)

// Throttle pauses long-running background work for pauseTime after each workTime, to leave CPU time
// for writes. The zero value is ready to use.
type Throttle struct {
	since time.Time // start of the current work period
}

// Wait sleeps for pauseTime if the caller has worked for at least workTime since the last pause.
func (t *Throttle) Wait() {
	switch now := time.Now(); {
	case t.since.IsZero():
		t.since = now
	case now.Sub(t.since) >= workTime:
		time.Sleep(pauseTime)
		t.since = time.Time{}
	}
}
