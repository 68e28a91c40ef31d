// Package pace throttles background work, to leave CPU time for writes, and reports its progress.
package pace

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// workTime is the time between two pauses, and the longest pause.
	workTime = 20 * time.Millisecond
	// yieldingTime replaces workTime for work that yields. A write may wait that long each time that it needs a CPU.
	yieldingTime = 2 * time.Millisecond
	// A sleep that ends lateWakeup after its time has waited for a CPU. Go's timers have a resolution of a millisecond.
	lateWakeup = 1500 * time.Microsecond
	// promptWakeups in a row show an idle CPU. A shorter run of them often fits between two writes.
	promptWakeups = 5
	// Each pause may wait meanYield, divided by the number of CPUs, for an idle CPU. A background task thus
	// gets about 2% of a saturated node's CPU time.
	meanYield = 50 * yieldingTime
	// Later pauses may use the unused waiting time, up to maxYield. That outlasts a garbage collection, during
	// which a small node has no time to spare.
	maxYield = time.Second
)

// Throttle limits long-running background work to half a CPU. The zero value is ready to use.
type Throttle struct {
	// Yields prolongs each pause while the process has no idle CPU. It is for work such as repair, and not for work
	// that frees memory or that writes wait for.
	Yields bool

	since      time.Time     // start of the current work period
	waitBudget time.Duration // how long the next pause may wait for an idle CPU
}

// hurrying counts the callers of Hurry. It is global, like the CPUs that they compete for.
var hurrying atomic.Int64

// Hurry keeps all work from yielding until the returned function is called. It is for urgent work that may be
// waiting for work that yields.
func Hurry() (end func()) {
	hurrying.Add(1)
	return func() { hurrying.Add(-1) }
}

// IsHurrying reports whether a call of Hurry is in effect.
func IsHurrying() bool { return hurrying.Load() > 0 }

// Wait pauses if the caller has worked long enough since the last pause.
func (t *Throttle) Wait() { t.wait(time.Sleep) }

func (t *Throttle) wait(sleep func(time.Duration)) {
	if t.since.IsZero() {
		t.since = time.Now()
		return
	}
	worked, yields := time.Since(t.since), t.Yields && !IsHurrying()
	if worked < yieldingTime || (!yields && worked < workTime) {
		return
	}
	t.since = time.Time{}
	t.waitBudget = min(t.waitBudget+meanYield/time.Duration(runtime.GOMAXPROCS(0)), maxYield)
	if isLate(sleep, min(worked, workTime)) && yields {
		t.awaitIdleCPU(sleep)
	}
}

// awaitIdleCPU uses the delay of timers as the measure of load, because it also shows CPU quotas and other processes.
func (t *Throttle) awaitIdleCPU(sleep func(time.Duration)) {
	end := time.Now().Add(t.waitBudget)
	for prompt := 0; prompt < promptWakeups && time.Now().Before(end) && !IsHurrying(); {
		prompt++
		if isLate(sleep, yieldingTime) {
			prompt = 0
		}
	}
	t.waitBudget = max(time.Until(end), 0)
}

// isLate sleeps, and reports whether it then had to wait for a CPU.
func isLate(sleep func(time.Duration), d time.Duration) bool {
	began := time.Now()
	sleep(d)
	return time.Since(began) >= d+lateWakeup
}
