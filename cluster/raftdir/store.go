package raftdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// ErrInUse means that another process has the data directory open.
var ErrInUse = errors.New("data dir in use")

const (
	openTimeout       = 2 * time.Second // bbolt waits forever by default
	retainedSnapshots = 3
)

// Store is a node's open Raft directory.
type Store struct {
	Logs      *raftboltdb.BoltStore
	Snapshots *raft.FileSnapshotStore
	Record    *Record
	Floor     uint64
}

// Open opens the directory and creates it if it is missing, with mode 0700. The error wraps
// ErrInUse if another process has it open.
func Open(dir string, log hclog.Logger) (*Store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the raft directory: %w", err)
	}
	if err := os.Chmod(dir, 0o700); err != nil { //nolint:gosec // a directory needs the execute bit
		return nil, fmt.Errorf("set permissions of the raft directory: %w", err)
	}
	s := &Store{}
	var err error
	if s.Logs, err = openLogs(filepath.Join(dir, "raft.db")); err != nil {
		return nil, err
	}
	if s.Snapshots, err = raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, log); err != nil {
		return nil, errors.Join(fmt.Errorf("open the raft snapshots: %w", err), s.Close())
	}
	if s.Record, err = OpenRecord(filepath.Join(dir, "revision")); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if s.Floor, err = ReadFloor(dir); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func openLogs(path string) (*raftboltdb.BoltStore, error) {
	logs, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			Timeout: openTimeout,
			// Without this option, bbolt writes its entire free list on every commit.
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
		},
		MsgpackUseNewTimeFormat: true,
	})
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return nil, fmt.Errorf("open %s: %w by another process", path, ErrInUse)
	}
	if err != nil {
		return nil, fmt.Errorf("open the raft log %s: %w", path, err)
	}
	return logs, nil
}

// Used reports whether the directory contains any Raft state.
func (s *Store) Used() (bool, error) {
	used, err := raft.HasExistingState(s.Logs, s.Logs, s.Snapshots)
	if err != nil {
		return false, fmt.Errorf("check for existing raft state: %w", err)
	}
	return used, nil
}

// Close closes the directory. It works on a partly opened store as well.
func (s *Store) Close() error {
	var errs []error
	if s.Logs != nil {
		errs = append(errs, s.Logs.Close())
	}
	if s.Record != nil {
		errs = append(errs, s.Record.Close())
	}
	return errors.Join(errs...)
}
