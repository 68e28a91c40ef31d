package generation

import (
	"bytes"
	"maps"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Seen is what a node remembers about a member's data directory: the newest generation and the
// process that reported it.
type Seen struct {
	Store      []byte `json:"store"`
	Generation uint64 `json:"generation"`
	Process    uint64 `json:"process"`
	// Started and StartedProcess hold the generation and process ID of a new process that sent its first
	// report while the previous process was still live. Such a process may be a clone, running on a copy
	// of the data directory.
	Started        uint64 `json:"started,omitempty"`
	StartedProcess uint64 `json:"started_process,omitempty"`
	// Displaced is true if a process on an older copy of the data directory has acted as the node after
	// this generation was recorded. The newer directory may then be missing the samples that were written
	// to the older copy.
	Displaced bool `json:"displaced,omitempty"`

	heard time.Time // last contact with the process; zero if none since this node started
}

// Memory records the generations of all members' data directories. The zero value is empty.
type Memory struct {
	// Changed, if set, is called after a change that should be saved immediately, such as a
	// member's restart: directories are usually copied between restarts.
	Changed func()

	mu   sync.Mutex
	seen map[string]Seen // keyed by node name
}

// Load replaces the recorded generations with previously saved ones.
func (m *Memory) Load(seen map[string]Seen) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seen = maps.Clone(seen)
}

// All returns a copy of the recorded generations for saving.
func (m *Memory) All() map[string]Seen {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.seen)
}

// Keep forgets the nodes for which member returns false.
func (m *Memory) Keep(member func(string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.seen, func(name string, _ Seen) bool { return !member(name) })
}

// Standing is the result of comparing a node's report with its recorded generation.
type Standing int

const (
	// Current means that the reporting node's data directory is at least as new as this node has
	// recorded.
	Current Standing = iota
	// Restarted is like Current, but a different process was live a moment ago. The node has most
	// likely restarted. If the new process is a clone, the original will soon report a newer
	// generation.
	Restarted
	// Older means that the directory was rolled back.
	Older
	// Copied means that the directory is an older copy and the process with the newer directory is
	// still running.
	Copied
)

// compare reports whether the sender of a heartbeat report has a current, rolled-back or copied
// data directory. A report without a generation number counts as current.
func (d Seen) compare(r *clusterpb.Report, now time.Time, fresh time.Duration) Standing {
	other := r.GetProcess() != d.Process
	runs := other && !d.heard.IsZero() && now.Sub(d.heard) <= fresh
	// Every start increments the generation number, so another process that reports the same number
	// must also be running on a copy of the data directory.
	less := other && (r.GetGeneration() <= d.Generation || r.GetGeneration() <= d.Started && r.GetProcess() != d.StartedProcess)
	switch {
	case r.GetGeneration() == 0 || !bytes.Equal(r.GetStoreId(), d.Store):
		return Current
	case less && runs:
		return Copied
	case less:
		return Older
	case runs:
		return Restarted
	default:
		return Current
	}
}

// Learn records the data directory generation in a member's report that the leader received at the
// given time and relayed. Only a leader may decide that a new process has taken over as that
// member.
func (m *Memory) Learn(r *clusterpb.Report, at time.Time, fresh time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.classifyAndRecord(r, at, fresh, true)
}

// Judge compares a report that a member sent to this node with the member's recorded generation,
// and records the report.
func (m *Memory) Judge(r *clusterpb.Report, now time.Time, fresh time.Duration, leads bool) Standing {
	m.mu.Lock()
	defer m.mu.Unlock()
	is := m.classifyAndRecord(r, now, fresh, leads)
	if d := m.seen[r.GetNode()]; is == Older && leads && !d.Displaced && r.GetGeneration() <= d.Generation {
		d.Displaced = true
		m.set(r.GetNode(), d, true)
	}
	return is
}

// classifyAndRecord determines from a heartbeat report whether the sender's data directory is
// current, and if so records its generation number. The caller holds mu.
func (m *Memory) classifyAndRecord(r *clusterpb.Report, at time.Time, fresh time.Duration, leads bool) Standing {
	d := m.seen[r.GetNode()]
	is := d.compare(r, at, fresh)
	switch {
	case r.GetGeneration() == 0:
	case is == Current && (leads || d.Process == r.GetProcess()):
		m.remember(r, at)
	case is == Restarted && d.Started != r.GetGeneration():
		d.Started, d.StartedProcess = r.GetGeneration(), r.GetProcess()
		m.set(r.GetNode(), d, true)
	}
	return is
}

// remember records a report. The generation recorded for a directory never decreases. The caller
// holds mu.
func (m *Memory) remember(r *clusterpb.Report, at time.Time) {
	d := m.seen[r.GetNode()]
	next := Seen{Store: r.GetStoreId(), Generation: r.GetGeneration(), Process: r.GetProcess(), heard: at}
	if bytes.Equal(next.Store, d.Store) {
		next.Generation = max(next.Generation, d.Generation)
		next.Displaced = d.Displaced && (next.Process != d.Process || next.Generation == d.Generation)
		if d.Started > next.Generation {
			next.Started, next.StartedProcess = d.Started, d.StartedProcess
		}
	}
	if next.Process == d.Process && d.heard.After(at) {
		next.heard = d.heard
	}
	m.set(r.GetNode(), next, next.Process != d.Process)
}

func (m *Memory) set(node string, d Seen, urgent bool) {
	if m.seen == nil {
		m.seen = map[string]Seen{}
	}
	m.seen[node] = d
	if urgent && m.Changed != nil {
		m.Changed()
	}
}

// Known returns the recorded generation to send to a member, or nil if there is none.
func (m *Memory) Known(node string, now time.Time) *clusterpb.KnownGeneration {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, ok := m.seen[node]
	if !ok {
		return nil
	}
	k := &clusterpb.KnownGeneration{
		StoreId: d.Store, Generation: d.Generation, Process: d.Process, HeardMs: -1, Displaced: d.Displaced,
		Started: d.Started, StartedProcess: d.StartedProcess,
	}
	if !d.heard.IsZero() {
		k.HeardMs = max(now.Sub(d.heard).Milliseconds(), 0)
	}
	return k
}

// Heard reports whether any process with the node's data directory was seen within the given
// duration before now.
func (m *Memory) Heard(node string, now time.Time, fresh time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.seen[node]
	return !d.heard.IsZero() && now.Sub(d.heard) <= fresh
}
