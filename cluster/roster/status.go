package roster

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// membershipStatus records whether this node has learned that it is no longer a member of its cluster.
// It is saved in raft/dismissed.json, so the node remembers this even if it cannot reach any peer
// after a restart.
type membershipStatus struct {
	path string

	mu        sync.Mutex // serializes access to the file
	dismissal atomic.Pointer[state.DismissedError]
}

// dismissalFile is the format of raft/dismissed.json, which records why this node is no longer a
// member.
type dismissalFile struct {
	Kind               string    `json:"kind"`
	Node               string    `json:"node"`
	Cluster            string    `json:"cluster"`
	Revision           uint64    `json:"revision,omitempty"`
	Time               time.Time `json:"time,omitzero"`
	Actor              string    `json:"actor,omitempty"`
	Forced             bool      `json:"forced,omitempty"`
	ClusterIncarnation uint64    `json:"cluster_incarnation,omitempty"`
	ToldBy             string    `json:"told_by"`
}

// Load reads the saved reason why this node is no longer a member. A missing file means that the node
// has not learned of any end of its membership.
func (s *membershipStatus) Load() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var f dismissalFile
	err := durable.ReadJSON(s.path, &f)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read this node's removal status from %s: %w", s.path, err)
	}
	d := &clusterpb.Dismissal{
		Kind: clusterpb.Dismissal_Kind(clusterpb.Dismissal_Kind_value[f.Kind]), Node: f.Node, Cluster: f.Cluster,
		Revision: f.Revision, Actor: f.Actor, Forced: f.Forced, ClusterIncarnation: f.ClusterIncarnation,
	}
	if !f.Time.IsZero() {
		d.TimeMs = f.Time.UnixMilli()
	}
	s.dismissal.Store(&state.DismissedError{Dismissal: d, By: f.ToldBy})
	return nil
}

// Keep records why this node is no longer a member, unless a reason is already recorded, and
// reports whether it did. An error means that saving to disk failed; the node counts as removed
// regardless.
func (s *membershipStatus) Keep(e *state.DismissedError) (first bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.dismissal.CompareAndSwap(nil, e) {
		return false, nil
	}
	d := e.Dismissal
	return true, durable.WriteJSON(s.path, dismissalFile{
		Kind: d.GetKind().String(), Node: d.GetNode(), Cluster: d.GetCluster(), Revision: d.GetRevision(), Actor: d.GetActor(),
		Forced: d.GetForced(), ClusterIncarnation: d.GetClusterIncarnation(), ToldBy: e.By, Time: e.Since().UTC(),
	})
}

// Forget clears the record that this node is no longer a member, after the node has joined again.
func (s *membershipStatus) Forget() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dismissal.Store(nil)
	return removeFile(s.path)
}
