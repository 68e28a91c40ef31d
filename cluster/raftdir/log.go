package raftdir

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/state"
)

// ApplyFunc applies a log entry. It returns an error if the entry belongs to a newer cluster
// version.
type ApplyFunc func(*state.State, *raft.Log) (*state.State, state.Result, error)

// ApplyFuncOf returns a function that applies log entries of the supported cluster versions. An
// entry that cannot be decoded is treated as a command that every node refuses. An entry from a
// newer cluster version is an error and leaves the state unchanged.
func ApplyFuncOf(supported state.Versions) ApplyFunc {
	return func(st *state.State, entry *raft.Log) (*state.State, state.Result, error) {
		cmd, err := state.ParseCommand(entry.Data)
		if err != nil {
			cmd = nil
		}
		if err := supported.CheckCommand(cmd); err != nil {
			return st, state.Result{}, err
		}
		next, result := st.Apply(entry.Index, cmd)
		return next, result, nil
	}
}

// ReplayRecorded returns the state that this node served before it stopped: the newest snapshot
// plus the log up to the recorded revision. Later entries are skipped, because only a leader knows
// whether they were committed.
func (s *Store) ReplayRecorded(speaks state.Versions, step ApplyFunc) (*state.State, error) {
	return s.replayNewest(speaks, step, s.Record.Revision())
}

// ReplayAll returns the state after applying the entire log. Entries beyond the recorded revision
// may have been committed by nodes that are now lost, and no client was told that they failed.
// Applying them ensures that no acknowledged change is lost.
func (s *Store) ReplayAll(speaks state.Versions, step ApplyFunc) (*state.State, error) {
	last, err := s.Logs.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("read the last index of the log: %w", err)
	}
	return s.replayNewest(speaks, step, last)
}

// replayNewest loads the newest snapshot and applies the log entries up to the given index.
func (s *Store) replayNewest(supported state.Versions, step ApplyFunc, last uint64) (*state.State, error) {
	st, index, err := s.newestSnapshot()
	if err == nil {
		err = supported.CheckState(st)
	}
	if err != nil {
		return nil, err
	}
	return s.replay(st, index, last, step)
}

// replay applies the commands in a range of log entries to a state. The range excludes its first
// index and includes its last.
func (s *Store) replay(st *state.State, index, last uint64, step ApplyFunc) (*state.State, error) {
	for i := index + 1; i <= last; i++ {
		entry, err := s.entry(i)
		if err != nil {
			return nil, fmt.Errorf("rebuild the state up to revision %d: %w", last, err)
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		if st, _, err = step(st, entry); err != nil {
			return nil, fmt.Errorf("log entry %d: %w", i, err)
		}
	}
	return st, nil
}

func (s *Store) entry(index uint64) (*raft.Log, error) {
	entry := &raft.Log{}
	if err := s.Logs.GetLog(index, entry); err != nil {
		return nil, fmt.Errorf("read log entry %d: %w", index, err)
	}
	return entry, nil
}

// entries returns the first and the last index of the log, both 0 if it is empty.
func (s *Store) entries() (first, last uint64, err error) {
	if first, err = s.Logs.FirstIndex(); err != nil {
		return 0, 0, fmt.Errorf("read the first index of the log: %w", err)
	}
	if last, err = s.Logs.LastIndex(); err != nil {
		return 0, 0, fmt.Errorf("read the last index of the log: %w", err)
	}
	return first, last, nil
}

// LastIndex returns the index of the newest log entry or of the newest snapshot, whichever is
// higher.
func (s *Store) LastIndex() (uint64, error) {
	index, err := s.Logs.LastIndex()
	if err != nil {
		return 0, fmt.Errorf("read the last index of the log: %w", err)
	}
	list, err := s.Snapshots.List()
	if err != nil {
		return 0, fmt.Errorf("list snapshots: %w", err)
	}
	if len(list) > 0 {
		index = max(index, list[0].Index)
	}
	return index, nil
}

// EntryTime returns the time at which the leader appended a log entry, in Unix milliseconds. It
// returns 0 if the entry was compacted or has no timestamp.
func (s *Store) EntryTime(index uint64) (int64, error) {
	entry, err := s.entry(index)
	switch {
	case errors.Is(err, raft.ErrLogNotFound), err == nil && entry.AppendedAt.IsZero():
		return 0, nil
	case err != nil:
		return 0, err
	}
	return entry.AppendedAt.UnixMilli(), nil
}
