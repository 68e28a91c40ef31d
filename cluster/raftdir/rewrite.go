package raftdir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// currentTerm is the key under which Raft stores its term.
var currentTerm = []byte("CurrentTerm")

// Rewrite replaces the directory's contents with a snapshot of st, in which the given server is the
// only Raft server. The state's revision becomes the log index. The change takes effect atomically
// when the snapshot is renamed into place, because all remaining log entries are older.
func (s *Store) Rewrite(st *state.State, local raft.Server) error {
	term, err := s.Logs.GetUint64(currentTerm)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return fmt.Errorf("read the term: %w", err)
	}
	if term == 0 {
		term = 1
		if err := s.Logs.SetUint64(currentTerm, term); err != nil {
			return fmt.Errorf("write the term: %w", err)
		}
	}
	conf := raft.Configuration{Servers: []raft.Server{local}}
	_, names := raft.NewInmemTransport("")
	defer names.Close()
	sink, err := s.Snapshots.Create(1, st.Revision(), term, conf, st.Revision(), names)
	if err != nil {
		return fmt.Errorf("write the control state: %w", err)
	}
	if err := (Snapshot{st}).Persist(sink); err != nil {
		return err
	}
	first, last, err := s.entries()
	if err != nil || first == 0 || last < first {
		return err
	}
	if err := s.Logs.DeleteRange(first, last); err != nil {
		return fmt.Errorf("truncate the log: %w", err)
	}
	return nil
}

// Copy copies a Raft directory, except for the ballast file, which only reserves disk space. The
// directory must not be open.
func Copy(ctx context.Context, from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return fmt.Errorf("back up the control state: %w", err)
	}
	err := filepath.WalkDir(from, func(path string, entry os.DirEntry, err error) error {
		if err != nil || path == from || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		name := strings.TrimPrefix(path, from)
		switch {
		case name == "/ballast":
			return nil
		case entry.IsDir():
			return os.Mkdir(to+name, 0o700) //nolint:gosec // the directory is the node's own, 0700
		}
		return copyFile(path, to+name)
	})
	if err == nil {
		err = errors.Join(durable.Sync(to), durable.Sync(filepath.Dir(to)))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("back up the control state to %s: %w", to, err), os.RemoveAll(to))
	}
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = out.ReadFrom(in)
	return errors.Join(err, out.Sync(), out.Close())
}
