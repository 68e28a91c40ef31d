package roster

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// saveSightingsEvery is how often sightings are saved: after a crash they are at most
// this old.
const saveSightingsEvery = time.Minute

// Sightings are the times at which this node last heard of each other node, directly
// or from others, and why it could not reach a node since. They tell people who is
// missing, and whether a member's data directory may count as lost. They are kept in
// raft/seen.json, so that a node that starts without a leader can say since when there is none.
type Sightings struct {
	mu     sync.Mutex
	seen   map[string]time.Time
	failed map[string]string // why the last attempt to reach a node failed, since it was seen
	leader time.Time
	// Directories are the members' data directories.
	Directories generation.Memory
	changed     timing.Notifier // there is something to save at once
}

// NewSightings has seen nobody.
func NewSightings() *Sightings {
	s := &Sightings{changed: timing.NewNotifier()}
	s.Directories.Changed = s.changed.Notify
	return s
}

// Saw notes that a node was heard at a time, unless a later one is known.
func (s *Sightings) Saw(name string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil {
		s.seen = map[string]time.Time{}
	}
	if at.After(s.seen[name]) {
		s.seen[name] = at
		delete(s.failed, name)
	}
}

// Failed notes why a node could not be reached.
func (s *Sightings) Failed(name, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		s.failed = map[string]string{}
	}
	s.failed[name] = why
}

// Failure is why a node could not be reached since it was last heard; "" if that was
// not tried.
func (s *Sightings) Failure(name string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed[name]
}

// SawLeader notes that there was a leader at a time.
func (s *Sightings) SawLeader(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at.After(s.leader) {
		s.leader = at
	}
}

// Last is when the node was last heard; zero: never.
func (s *Sightings) Last(name string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[name]
}

// LastLeader is when a leader was last known; zero: never.
func (s *Sightings) LastLeader() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leader
}

// Keep forgets all nodes for which member says false.
func (s *Sightings) Keep(member func(string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.seen {
		if !member(name) {
			delete(s.seen, name)
		}
	}
	for name := range s.failed {
		if !member(name) {
			delete(s.failed, name)
		}
	}
	s.Directories.Keep(member)
}

// seenFile is the form of raft/seen.json: Unix milliseconds.
type seenFile struct {
	Leader int64            `json:"leader"`
	Nodes  map[string]int64 `json:"nodes"`

	Directories map[string]generation.Seen `json:"directories,omitempty"`
}

// Load reads what was saved; a missing or broken file counts as empty.
func (s *Sightings) Load(path string) {
	var f seenFile
	if durable.ReadJSON(path, &f) != nil {
		return
	}
	s.SawLeader(time.UnixMilli(f.Leader))
	for name, at := range f.Nodes {
		s.Saw(name, time.UnixMilli(at))
	}
	s.Directories.Load(f.Directories)
}

// Save writes the file, if its directory exists.
func (s *Sightings) Save(path string) error {
	s.mu.Lock()
	f := seenFile{Nodes: map[string]int64{}, Directories: s.Directories.All()}
	if !s.leader.IsZero() {
		f.Leader = s.leader.UnixMilli()
	}
	for name, at := range s.seen {
		f.Nodes[name] = at.UnixMilli()
	}
	s.mu.Unlock()
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return nil //nolint:nilerr // this node belongs to no cluster any more
	}
	if err := durable.WriteJSON(path, f); err != nil {
		return fmt.Errorf("save when nodes were heard: %w", err)
	}
	return nil
}

// SaveRegularly saves the sightings every minute, when ctx ends, and when they are worth it.
func (s *Sightings) SaveRegularly(ctx context.Context, path string, log *slog.Logger) {
	tick := time.NewTicker(saveSightingsEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-s.changed:
		}
		if err := s.Save(path); err != nil {
			log.Debug("the times at which nodes were heard are not saved", "err", err)
		}
		if ctx.Err() != nil {
			return
		}
	}
}
