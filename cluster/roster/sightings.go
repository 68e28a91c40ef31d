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

// saveSightingsEvery is how often last-contact times are saved, which bounds their staleness after
// a crash.
const saveSightingsEvery = time.Minute

// Sightings records the last contact with each node, direct or reported by peers, and the latest
// connection error since then. It is used to show operators which nodes are down, and to decide
// whether a member's data directory may be considered lost. It is saved in raft/seen.json, so that
// a node that starts without a leader can report since when there has been none.
type Sightings struct {
	mu     sync.Mutex
	seen   map[string]time.Time
	failed map[string]string // latest connection error for each node since it was last seen
	leader time.Time
	// Directories records the generation number of each member's data directory, in order to detect
	// rollbacks and copies.
	Directories generation.Memory
	changed     timing.Notifier // signals a change that should be saved immediately
}

// NewSightings returns an empty Sightings.
func NewSightings() *Sightings {
	s := &Sightings{changed: timing.NewNotifier()}
	s.Directories.Changed = s.changed.Notify
	return s
}

// Saw records contact with a node at the given time, unless a later contact is known.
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

// Failed records why a node could not be reached.
func (s *Sightings) Failed(name, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		s.failed = map[string]string{}
	}
	s.failed[name] = why
}

// Failure returns the latest connection error for a node since its last contact, or "".
func (s *Sightings) Failure(name string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed[name]
}

// SawLeader records that the cluster had a leader at the given time.
func (s *Sightings) SawLeader(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at.After(s.leader) {
		s.leader = at
	}
}

// Last returns the time of the last contact with a node, or the zero time.
func (s *Sightings) Last(name string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[name]
}

// LastLeader returns the last time at which a leader was known, or the zero time.
func (s *Sightings) LastLeader() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leader
}

// Keep drops the records of all nodes for which the given callback returns false.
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

// seenFile is the format of raft/seen.json. Times are in Unix milliseconds.
type seenFile struct {
	Leader int64            `json:"leader"`
	Nodes  map[string]int64 `json:"nodes"`

	Directories map[string]generation.Seen `json:"directories,omitempty"`
}

// Load reads the saved last-contact times and data directory generations. A missing or corrupt file
// counts as empty.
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
		return nil //nolint:nilerr // the directory is gone because this node has left its cluster
	}
	if err := durable.WriteJSON(path, f); err != nil {
		return fmt.Errorf("save last-contact times: %w", err)
	}
	return nil
}

// SaveRegularly saves the last-contact times and data directory generations every minute, after
// important changes, and when ctx is done.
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
			log.Debug("cannot save last-contact times", "err", err)
		}
		if ctx.Err() != nil {
			return
		}
	}
}
