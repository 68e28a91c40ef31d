package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// minCompactBytes is the least volume of commands that triggers a snapshot.
	minCompactBytes = 4 << 20
	// compactRetryDelay is the least time between a failed compaction and the next attempt.
	compactRetryDelay = 5 * time.Second
)

// compactor bounds the log in bytes; Raft's own compaction only counts entries. It takes a snapshot when the commands
// since its previous snapshot are as large as that snapshot, so the cost of snapshots is proportional to the volume
// of commands. It keeps the log since the previous snapshot. A follower that is receiving that snapshot can therefore
// continue from the log, provided that its link is faster than the log grows.
//
// A crash is safe after each step:
//
//	commands are counted       the next start replays and counts the commands after the newest snapshot
//	the snapshot is partial    it has a temporary name and is ignored
//	the snapshot is complete   the next compaction deletes the older entries
//	entries are deleted        in one transaction, and both snapshots cover them
type compactor struct {
	*FSM
	logs raft.LogStore

	pending   atomic.Int64  // bytes of commands applied since the previous snapshot
	threshold atomic.Int64  // value of pending that triggers a snapshot
	due       chan struct{} // signals that pending has reached the threshold
	previous  uint64        // index of the previous snapshot
}

func newCompactor(fsm *FSM, logs raft.LogStore, snapshots raft.SnapshotStore) (*compactor, error) {
	list, err := snapshots.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	c := &compactor{FSM: fsm, logs: logs, due: make(chan struct{}, 1)}
	c.threshold.Store(minCompactBytes)
	if len(list) == 0 {
		return c, nil
	}
	c.setPrevious(list[0])
	return c, dropSuperseded(logs, list[0].Index, list[0].Term)
}

func (c *compactor) setPrevious(snapshot *raft.SnapshotMeta) {
	c.previous = snapshot.Index
	c.threshold.Store(max(snapshot.Size, minCompactBytes))
}

func (c *compactor) isDue() bool { return c.pending.Load() >= c.threshold.Load() && c.Halted() == "" }

// ApplyBatch passes entries to the FSM and counts their bytes.
func (c *compactor) ApplyBatch(entries []*raft.Log) []any {
	results := c.FSM.ApplyBatch(entries)
	for _, entry := range entries {
		c.pending.Add(int64(len(entry.Data)))
	}
	if c.isDue() {
		select {
		case c.due <- struct{}{}:
		default:
		}
	}
	return results
}

// run compacts the log whenever that is due, until ctx is done.
func (c *compactor) run(ctx context.Context, r *raft.Raft, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.due:
		}
		if !c.isDue() {
			continue
		}
		if err := c.compact(r); err != nil && ctx.Err() == nil {
			log.Warn("raft log compaction failed, retrying after the next change", "err", err)
			select {
			case <-ctx.Done():
			case <-time.After(compactRetryDelay):
			}
		}
	}
}

func (c *compactor) compact(r *raft.Raft) error {
	covered := c.pending.Load()
	future := r.Snapshot()
	if err := future.Error(); err != nil {
		return fmt.Errorf("take a snapshot: %w", err)
	}
	snapshot, file, err := future.Open() // verifies the checksum
	if err != nil {
		return fmt.Errorf("open the new snapshot: %w", err)
	}
	_ = file.Close()
	// The previous snapshot's last entry is kept, because a leader needs its term to send the next entry.
	if keep := min(c.previous, snapshot.Index); keep > 1 {
		if err := c.logs.DeleteRange(1, keep-1); err != nil {
			return fmt.Errorf("delete log entries before %d: %w", keep, err)
		}
	}
	c.setPrevious(snapshot)
	c.pending.Add(-covered)
	return nil
}
