package memlimit

import (
	"context"
	"os"
	"runtime/debug"
)

// outsideGo is the process memory that Go's memory limit does not cover, mainly the binary itself.
const outsideGo = 16 << 20

// Apply sets the Go runtime's memory limit from a budget in bytes, and tunes GOGC until ctx is
// canceled. The environment variables GOMEMLIMIT and GOGC take precedence. The returned function
// restores the previous memory limit.
func Apply(ctx context.Context, budget int64) (restore func()) {
	restore = func() {}
	if os.Getenv("GOMEMLIMIT") == "" {
		previous := debug.SetMemoryLimit(budget - outsideGo)
		restore = func() { debug.SetMemoryLimit(previous) }
	}
	if os.Getenv("GOGC") == "" {
		go newGCTuner(budget).run(ctx)
	}
	return restore
}
