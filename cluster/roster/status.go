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

// membershipStatus is whether this node still takes part in its cluster. It is kept in
// raft/dismissed.json: a node that was told once that it is out stays out, also if it
// starts where it reaches nobody.
type membershipStatus struct {
	path string

	mu        sync.Mutex // of the file
	dismissal atomic.Pointer[state.DismissedError]
}

// dismissalFile is the form of the file.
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

// Load reads the file. Without one the node takes part.
func (s *membershipStatus) Load() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var f dismissalFile
	err := durable.ReadJSON(s.path, &f)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("whether this node was removed: %s: %w", s.path, err)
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

// Keep takes the first dismissal and says whether e is that. The error is about the
// file; the node is dismissed all the same.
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

// Forget lets the node take part again: it has joined anew.
func (s *membershipStatus) Forget() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dismissal.Store(nil)
	return removeFile(s.path)
}
