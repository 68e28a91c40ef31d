package raftdir

import (
	"encoding/binary"
	"fmt"
	"path/filepath"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/state"
)

// StoppedNode gives read access to the control state of a stopped node: its log, its snapshots,
// and the revision that it has served.
type StoppedNode struct{ store *Store }

// OpenStopped opens the data directory of a stopped node. The error wraps ErrInUse if the node is
// running.
func OpenStopped(dataDir string) (*StoppedNode, error) {
	store, err := Open(filepath.Join(dataDir, "raft"), NewLogger(nil))
	if err != nil {
		return nil, err
	}
	return &StoppedNode{store}, nil
}

// Close closes the directory.
func (r *StoppedNode) Close() error { return r.store.Close() }

// Revision returns the newest revision that the node may have served.
func (r *StoppedNode) Revision() uint64 { return r.store.Record.Revision() }

// StateAt returns the state at a revision. It replays the log from the newest snapshot at or before
// that revision.
func (r *StoppedNode) StateAt(revision uint64) (*state.State, error) {
	list, err := r.store.Snapshots.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	st, index := state.EmptyState(), uint64(0)
	for _, meta := range list { // snapshots are listed newest first
		older, err := r.store.readSnapshot(meta.ID)
		if err != nil {
			return nil, err
		}
		// The snapshot's index may be higher than its revision: not every entry is a
		// command.
		if older.Revision() <= revision {
			st, index = older, meta.Index
			break
		}
	}
	all := state.Versions{Oldest: state.OldestVersion, Newest: state.NewestVersion}
	return r.store.replay(st, index, revision, ApplyFuncOf(all))
}

// Entries returns the first and the last index of the log, both 0 if it is empty. The last
// entries may never have been committed.
func (r *StoppedNode) Entries() (first, last uint64, err error) { return r.store.entries() }

// Entry returns the term of a log entry, and a hash of its term, type and data.
func (r *StoppedNode) Entry(index uint64) (term, sum uint64, err error) {
	entry, err := r.store.entry(index)
	if err != nil {
		return 0, 0, err
	}
	var head [9]byte
	binary.LittleEndian.PutUint64(head[:], entry.Term)
	head[8] = byte(entry.Type)
	return entry.Term, xxhash.Sum64(append(head[:], entry.Data...)), nil
}

// Servers returns the nodes in the newest Raft configuration, and whether each has a vote.
func (r *StoppedNode) Servers() (map[string]bool, error) {
	first, last, err := r.Entries()
	if err != nil {
		return nil, err
	}
	for i := last; i >= max(first, 1); i-- {
		entry, err := r.store.entry(i)
		if err != nil {
			return nil, err
		}
		if entry.Type == raft.LogConfiguration {
			return votes(raft.DecodeConfiguration(entry.Data)), nil
		}
	}
	list, err := r.store.Snapshots.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if len(list) == 0 {
		return nil, nil
	}
	return votes(list[0].Configuration), nil
}

func votes(c raft.Configuration) map[string]bool {
	out := map[string]bool{}
	for _, s := range c.Servers {
		out[NodeName(s.ID)] = s.Suffrage == raft.Voter
	}
	return out
}
