package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
)

// FSM applies Raft's log and publishes the control state that this node uses to serve requests.
//
// A crash is safe after each step:
//
//	Raft commits entry 41          the record still has 40: the next start serves 40
//	                               and gets 41 from the leader. No request has used 41.
//	the FSM computes state 41      as above
//	record.Write(41) is torn       the record's other copy still has 40
//	record.Write(41) completes     the next start rebuilds 41 from its own log, which
//	                               is correct because 41 was committed
//	41 is published to watchers    a client that has seen 41 sees it again
//	a snapshot is taken at 41      only recorded states are snapshotted, and the file
//	                               is renamed into place when complete and synced
//	the log is compacted           the snapshot covers the deleted entries
//	the leader sends snapshot 90   it is complete on disk before Restore is called: the
//	                               next start serves 90, regardless of the record
//
// After a start, Raft replays the snapshot and log from which the published state was already
// rebuilt. This replay uses a separate state, which replaces the published state once it is newer.
// At equal revisions both must have the same hash.
//
// An entry that this release is too old to apply halts the FSM. That entry and all later entries
// stay in the log until the node is upgraded, and no snapshot compacts them. A state that differs
// from the majority's is replaced (Host.FetchAnew); the old state is served until the log has been
// fetched again.
type FSM struct {
	// ctx is canceled when the node closes. Until then, a failure to write the applied revision to
	// disk is retried, and no further log entries are applied.
	ctx    context.Context
	log    *slog.Logger
	record *raftdir.Record
	// floor is the lowest revision that may be published. It prevents a node from serving outdated states
	// while it receives the Raft log from the beginning.
	floor atomic.Uint64
	// Versions are the cluster versions that this release supports. Step applies a log entry; an
	// error from it halts the FSM.
	Versions state.Versions
	Step     raftdir.ApplyFunc

	// replay is the state built from the entries that Raft has delivered since it started. Only
	// Raft's FSM goroutine uses it.
	replay *state.State
	// configuration is the latest committed Raft configuration.
	configuration atomic.Pointer[raft.Configuration]

	published atomic.Pointer[state.State]
	// applied is the newest revision for which all change callbacks have run.
	applied atomic.Uint64
	notify  func()

	// checked holds the control state's hash at the last CheckState command, which makes
	// all nodes record their hash at the same revision.
	checked atomic.Pointer[checkedHash]
	// halted is the reason why the FSM has stopped applying the log. The doubted field is
	// the reason why the published state is about to be replaced. Both are normally nil.
	halted, doubted atomic.Pointer[string]

	// watching serializes publishing a state and registering a change callback.
	watching sync.Mutex
	watchers []func(Change)

	// moving guards the moved channel, which is closed and replaced whenever a state is
	// published.
	moving sync.Mutex
	moved  chan struct{}
}

// checkedHash is the hash of the state at the revision of a CheckState command.
type checkedHash struct{ revision, hash uint64 }

// Change is the control state before and after a change, and which keys may differ.
type Change struct {
	Old, New *state.State
	Keys     state.ChangedKeys
}

var (
	_ raft.BatchingFSM        = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// NewFSM returns an FSM with an empty state. notify is called after each change. ctx must be
// canceled when the node closes.
func NewFSM(ctx context.Context, log *slog.Logger, notify func()) *FSM {
	f := &FSM{ctx: ctx, log: log, notify: notify, replay: state.EmptyState(), moved: make(chan struct{}), Versions: state.Versions{Oldest: state.OldestVersion, Newest: state.NewestVersion}}
	f.Step = raftdir.ApplyFuncOf(f.Versions)
	f.published.Store(state.EmptyState())
	return f
}

// State returns the latest published state. It is never nil.
func (f *FSM) State() *state.State { return f.published.Load() }

// Applied returns the newest revision that all watchers have seen.
func (f *FSM) Applied() uint64 { return f.applied.Load() }

// Watch calls w immediately with the current state, and then for every change.
func (f *FSM) Watch(w func(Change)) {
	f.watching.Lock()
	defer f.watching.Unlock()
	f.watchers = append(f.watchers, w)
	if st := f.State(); st.Revision() > 0 {
		w(Change{Old: state.EmptyState(), New: st, Keys: state.AllChanged})
	}
}

// Begin publishes the control state that was rebuilt from disk, before Raft runs. It skips a state
// that is older than the lowest revision that this node may serve (the floor).
func (f *FSM) Begin(st *state.State, store *raftdir.Store) {
	f.record = store.Record
	f.floor.Store(store.Floor)
	f.replay = state.EmptyState()
	if st.Revision() == 0 || st.Revision() < f.floor.Load() {
		return
	}
	f.Publish(Change{Old: f.State(), New: st, Keys: state.AllChanged})
}

// BeginAnew restarts the FSM with an empty log. The published state is kept until the refetched log
// reaches its revision, and is then replaced even if the revisions are equal.
func (f *FSM) BeginAnew(store *raftdir.Store, why string) {
	f.record = store.Record
	f.floor.Store(store.Floor)
	f.replay = state.EmptyState()
	f.checked.Store(nil)
	f.halted.Store(nil)
	f.Doubt(why)
}

// Doubt marks the published state as about to be replaced, for the given reason. An empty reason
// clears the mark.
func (f *FSM) Doubt(why string) { f.doubted.Store(&why) }

// Behind reports whether the published state is older than the lowest revision that this node may
// serve. That is the case when the node has just joined and has not yet received a state that lists
// it as a member.
func (f *FSM) Behind() bool { return f.State().Revision() < f.floor.Load() }

// Floor returns the lowest revision that may be published.
func (f *FSM) Floor() uint64 { return f.floor.Load() }

// Checked returns the revision of the last CheckState command and the state's hash at that
// revision, or zeros if there was no such command.
func (f *FSM) Checked() (revision, hash uint64) {
	if c := f.checked.Load(); c != nil {
		return c.revision, c.hash
	}
	return 0, 0
}

// Halted returns the reason why the FSM has stopped applying the log, or "".
func (f *FSM) Halted() string { return textOf(f.halted.Load()) }

// Doubted returns the reason why the published state is about to be replaced, or "".
func (f *FSM) Doubted() string { return textOf(f.doubted.Load()) }

func textOf(p *string) string {
	if p == nil {
		return ""
	}
	return *p
}

// halt stops applying the log. Raft continues to store new entries.
func (f *FSM) halt(at uint64, err error) error {
	err = fmt.Errorf("log entry %d: %w", at, err)
	text := err.Error()
	if f.halted.Swap(&text) == nil {
		f.log.Error("this release is too old to apply the raft log; upgrade this node", "revision", f.State().Revision(), "err", err)
	}
	f.notify()
	return err
}

// Apply implements raft.FSM. Raft calls ApplyBatch instead.
func (f *FSM) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies log entries in order, writes the last revision to disk once for the whole
// batch, and publishes each change.
func (f *FSM) ApplyBatch(entries []*raft.Log) []any {
	results := make([]any, len(entries))
	changes := make([]Change, 0, len(entries))
	for i, entry := range entries {
		switch entry.Type {
		case raft.LogCommand:
			change, result, err := f.applyNext(entry)
			if err != nil {
				results[i] = err
				continue
			}
			changes = append(changes, change)
			results[i] = result
		case raft.LogConfiguration:
			f.StoreConfiguration(entry.Index, raft.DecodeConfiguration(entry.Data))
		}
	}
	if err := f.advance(changes); err != nil {
		for i := range results {
			results[i] = err
		}
	}
	return results
}

// applyNext applies one command to the state that is built from Raft's log, without publishing the
// result.
func (f *FSM) applyNext(entry *raft.Log) (Change, state.Result, error) {
	if why := f.Halted(); why != "" {
		return Change{}, state.Result{}, errors.New("halted at " + why)
	}
	next, result, err := f.Step(f.replay, entry)
	if err != nil {
		return Change{}, state.Result{}, f.halt(entry.Index, err)
	}
	next = f.compare(next)
	if result.Check {
		f.checked.Store(&checkedHash{next.Revision(), next.Hash()})
	}
	change := Change{f.replay, next, result.Changed}
	f.replay = next
	return change, result, nil
}

// advance publishes the changes that are newer than the published state, after writing their last
// revision to disk.
func (f *FSM) advance(changes []Change) error {
	anew, least := f.Doubted() != "", max(f.State().Revision(), f.floor.Load())
	for len(changes) > 0 && (changes[0].New.Revision() < least || !anew && changes[0].New.Revision() == f.State().Revision()) {
		changes = changes[1:]
	}
	if len(changes) == 0 {
		return nil
	}
	if anew || changes[0].Old.Revision() != f.State().Revision() {
		changes[0] = Change{Old: f.State(), New: changes[0].New, Keys: state.AllChanged}
	}
	if err := f.recordRevision(changes[len(changes)-1].New.Revision()); err != nil {
		return err
	}
	for _, c := range changes {
		f.Publish(c)
	}
	if anew {
		f.log.Info("control state refetched from the leader", "revision", f.State().Revision())
	}
	return nil
}

// compare checks a replayed state against the published state of the same revision. If they are
// equal it returns the published state, to avoid keeping two copies in memory.
func (f *FSM) compare(replayed *state.State) *state.State {
	st := f.State()
	switch {
	case replayed.Revision() != st.Revision(), f.Doubted() != "":
		return replayed
	case replayed.Hash() == st.Hash():
		return st
	}
	f.log.Error("replayed control state differs from the state rebuilt at startup",
		"revision", st.Revision(), "rebuilt", st.Hash(), "replayed", replayed.Hash())
	return replayed
}

// recordRevision persists a revision, retrying until the node closes. Meanwhile the node keeps
// serving its current state, and its peers see it lag.
func (f *FSM) recordRevision(rev uint64) error {
	const pause = time.Second
	for {
		err := f.record.Write(rev)
		if err == nil {
			return nil
		}
		f.log.Error("cannot record the revision; control state updates are blocked, retrying", "revision", rev, "err", err)
		select {
		case <-f.ctx.Done():
			return fmt.Errorf("closing: %w", err)
		case <-time.After(pause):
		}
	}
}

// Publish makes c.New the current state and notifies the watchers.
func (f *FSM) Publish(c Change) {
	f.watching.Lock()
	f.published.Store(c.New)
	for _, w := range f.watchers {
		w(c)
	}
	// Clear the mark that the state is about to be replaced before advancing the applied revision.
	// Otherwise a waiter could see the mark at this revision and wait for a next revision that may
	// never come.
	f.doubted.Store(nil)
	f.applied.Store(c.New.Revision())
	f.watching.Unlock()
	f.moving.Lock()
	close(f.moved)
	f.moved = make(chan struct{})
	f.moving.Unlock()
	f.notify()
}

// Moved returns a channel that is closed when the next state is published, even if its revision is
// unchanged.
func (f *FSM) Moved() <-chan struct{} {
	f.moving.Lock()
	defer f.moving.Unlock()
	return f.moved
}

// WaitApplied waits until all watchers have seen rev.
func (f *FSM) WaitApplied(ctx context.Context, rev uint64) error {
	for {
		moved := f.Moved()
		if f.Applied() >= rev {
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return fmt.Errorf("wait for revision %d, at %d: %w", rev, f.Applied(), ctx.Err())
		}
	}
}

// StoreConfiguration is called by Raft with each committed configuration.
func (f *FSM) StoreConfiguration(_ uint64, c raft.Configuration) {
	f.configuration.Store(&c)
	f.notify()
}

// Configuration returns the latest committed Raft configuration known to this node.
func (f *FSM) Configuration() raft.Configuration {
	if c := f.configuration.Load(); c != nil {
		return *c
	}
	return raft.Configuration{}
}

// Restore decodes a Raft snapshot completely before using it. A snapshot that is older than the
// published state is not published, and only serves as the base for the following log entries.
func (f *FSM) Restore(r io.ReadCloser) error {
	st, err := state.ReadState(r)
	if err != nil {
		return fmt.Errorf("restore a snapshot: %w", err)
	}
	if err := f.Versions.CheckState(st); err != nil {
		return f.halt(st.Revision(), err)
	}
	f.halted.Store(nil)
	if err := f.advance([]Change{{Old: f.State(), New: st, Keys: state.AllChanged}}); err != nil {
		return err
	}
	f.replay = f.compare(st)
	return nil
}

// Snapshot captures the immutable state for Persist to write later. It fails if the FSM is halted,
// because unapplied entries must stay in the log.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if why := f.Halted(); why != "" {
		return nil, errors.New("no snapshot: halted at " + why)
	}
	return raftdir.Snapshot{State: f.replay}, nil
}
