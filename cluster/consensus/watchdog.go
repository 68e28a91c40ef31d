package consensus

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Watchdog notices when Raft's main loop does not answer any more, which happens
// if the disk hangs.
type Watchdog struct {
	Log *slog.Logger
	Dir string

	mu    sync.Mutex
	asked time.Time // zero: no answer is owed
}

// ask notes that the main loop was asked; false: it owes an answer already.
func (w *Watchdog) ask(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.asked.IsZero() {
		return false
	}
	w.asked = now
	return true
}

func (w *Watchdog) answered() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked = time.Time{}
}

// Silent is how long the main loop has owed an answer.
func (w *Watchdog) Silent(now time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.asked.IsZero() {
		return 0
	}
	return max(now.Sub(w.asked), 0)
}

// Run asks the main loop again and again. If it does not answer, that is logged and the
// node keeps running: the disk may come back, and a stopped node takes no samples
// either.
func (w *Watchdog) Run(ctx context.Context, e *Engine, every, patience time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	logged := false
	answers := make(chan error, 1)
	w.answered() // what another engine owed
	for {
		select {
		case <-ctx.Done():
			return
		case <-answers: //nolint:errcheck // any answer will do
			w.answered()
			if logged {
				logged = false
				w.Log.Info("raft's main loop answers again")
			}
		case <-tick.C:
			if w.ask(time.Now()) {
				// The main loop answers in every role: that it leads, or not.
				go answerOf(e.Raft.VerifyLeader(), answers)
			}
		}
		if silent := w.Silent(time.Now()); !logged && silent > patience {
			logged = true
			w.Log.Error("raft's main loop does not answer: its disk may hang", "dir", w.Dir, "for", silent.Round(time.Second))
		}
	}
}
