package raftdir

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/state"
)

// Snapshot implements raft.FSMSnapshot for a control state.
type Snapshot struct{ State *state.State }

// Persist writes the snapshot. If that fails, the sink discards it.
func (s Snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := s.State.WriteTo(sink); err != nil {
		_ = sink.Cancel()
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return sink.Close()
}

// Release does nothing: a state is an immutable value.
func (Snapshot) Release() {}

// newestSnapshot returns the newest undamaged snapshot and the log index that it covers.
// Raft tries them in the same order when it starts.
func (s *Store) newestSnapshot() (*state.State, uint64, error) {
	list, err := s.Snapshots.List()
	if err != nil {
		return nil, 0, fmt.Errorf("list snapshots: %w", err)
	}
	var failed []error
	for _, meta := range list {
		st, err := s.readSnapshot(meta.ID)
		if err == nil {
			return st, meta.Index, nil
		}
		failed = append(failed, err)
	}
	if len(failed) > 0 {
		return nil, 0, errors.Join(failed...)
	}
	return state.EmptyState(), 0, nil
}

func (s *Store) readSnapshot(id string) (*state.State, error) {
	_, r, err := s.Snapshots.Open(id)
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", id, err)
	}
	st, err := state.ReadState(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", id, err)
	}
	return st, nil
}
