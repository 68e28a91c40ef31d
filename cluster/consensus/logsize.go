package consensus

import (
	"context"
	"errors"
)

// Raft compacts its log, and batches it for a lagging follower, by the number of entries. Entries with rule files can
// have megabytes, so their size also triggers a compaction.
const (
	largeEntryBytes    = 16 << 10
	maxLargeBytes      = 16 << 20
	trailingAfterLarge = 2
)

// countEntry is called with the size of each applied command.
func (f *FSM) countEntry(bytes int) {
	if bytes < largeEntryBytes {
		return
	}
	f.largeBytes += bytes
	if f.largeBytes >= maxLargeBytes {
		f.largeBytes = 0
		f.logIsLarge.Notify()
	}
}

// compactLargeLog replaces the log with a snapshot whenever large entries have accumulated.
func (e *Engine) compactLargeLog(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.fsm.logIsLarge:
		}
		usual := e.Raft.ReloadableConfig()
		short := usual
		short.TrailingLogs = trailingAfterLarge
		err := e.Raft.ReloadConfig(short)
		if err == nil {
			err = e.Wait(ctx, e.Raft.Snapshot())
		}
		err = errors.Join(err, e.Raft.ReloadConfig(usual))
		if err != nil && ctx.Err() == nil {
			e.fsm.log.Warn("failed to compact the raft log", "err", err)
		}
	}
}
