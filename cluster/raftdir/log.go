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

// ApplyFuncOf returns a function that applies entries of these cluster versions. An entry that
// cannot be decoded is a command that every node refuses. An entry of a newer cluster version
// is an error, and the state stays as it is.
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
// and the log up to the recorded revision. Later entries wait for a leader, who knows
// whether they were committed.
func (s *Store) ReplayRecorded(speaks state.Versions, step ApplyFunc) (*state.State, error) {
	return s.replayNewest(speaks, step, s.Record.Revision())
}

// ReplayAll returns the state after the whole log. Entries beyond the recorded revision
// were committed by nodes that are lost, or nobody was told that they were not. So no
// change that somebody was told of is given up.
func (s *Store) ReplayAll(speaks state.Versions, step ApplyFunc) (*state.State, error) {
	last, err := s.Logs.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("read the end of the log: %w", err)
	}
	return s.replayNewest(speaks, step, last)
}

// replayNewest applies the log up to last to the newest snapshot.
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

// replay applies the commands in the log entries after index, up to last.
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
		return 0, 0, fmt.Errorf("read the beginning of the log: %w", err)
	}
	if last, err = s.Logs.LastIndex(); err != nil {
		return 0, 0, fmt.Errorf("read the end of the log: %w", err)
	}
	return first, last, nil
}

// LastIndex returns the index of the newest log entry, or that of the newest snapshot if that
// is newer.
func (s *Store) LastIndex() (uint64, error) {
	index, err := s.Logs.LastIndex()
	if err != nil {
		return 0, fmt.Errorf("read the end of the log: %w", err)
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

// EntryTime returns the time at which a leader appended the entry, Unix milliseconds; 0 if
// the log does not have the entry any more, or not its time.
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
