package consensus

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Watchdog detects that Raft's main loop is unresponsive, which happens when the disk hangs.
type Watchdog struct {
	Log *slog.Logger
	Dir string

	mu         sync.Mutex
	probeStart time.Time // start time of the outstanding probe; zero if there is none
}

// startProbe records the start of a probe. It returns false if a probe is already outstanding.
func (w *Watchdog) startProbe(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.probeStart.IsZero() {
		return false
	}
	w.probeStart = now
	return true
}

func (w *Watchdog) endProbe() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.probeStart = time.Time{}
}

// Silent returns how long the current probe of Raft's main loop has been outstanding.
func (w *Watchdog) Silent(now time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.probeStart.IsZero() {
		return 0
	}
	return max(now.Sub(w.probeStart), 0)
}

// Run probes Raft's main loop periodically and logs when it is unresponsive. The node keeps
// running, because the disk may recover and a stopped node would not accept samples either.
func (w *Watchdog) Run(ctx context.Context, e *Engine, every, timeout time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	logged := false
	answers := make(chan error, 1)
	defer w.endProbe()
	for {
		select {
		case <-ctx.Done():
			return
		case <-answers: //nolint:errcheck // any answer will do
			w.endProbe()
			if logged {
				logged = false
				w.Log.Info("raft main loop is responsive again")
			}
		case <-tick.C:
			if w.startProbe(time.Now()) {
				// VerifyLeader works as a probe because the main loop responds to it in every Raft
				// role.
				go answerOf(e.Raft.VerifyLeader(), answers)
			}
		}
		if silent := w.Silent(time.Now()); !logged && silent > timeout {
			logged = true
			w.Log.Error("raft main loop is unresponsive; the disk may be hung", "dir", w.Dir, "for", silent.Round(time.Second))
		}
	}
}
