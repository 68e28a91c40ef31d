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

// FSM applies Raft's log and publishes the control state that this node serves by.
//
// A crash after each of these steps leaves this behind:
//
//	Raft commits entry 41              the log has it, the record says 40: the
//	                                   next start serves 40 and gets 41 from the
//	                                   leader. Nothing was served by 41.
//	fsm computes the state at 41       the same
//	record.Write(41), torn             one place of the record is old and whole: 40
//	record.Write(41), done             the next start rebuilds 41 by itself. It was
//	                                   committed, so it is true, if not yet seen here.
//	state pointer and watchers at 41   a client that was served by 41 finds it again
//	snapshot at 41                     written from a recorded state only; renamed
//	                                   into place when it is whole and synced
//	log compacted below the snapshot   the snapshot covers it
//	snapshot from the leader at 90     whole on disk before Restore sees it: the next
//	                                   start serves 90, whatever the record says
//
// After a start Raft replays what the state was rebuilt from: its newest snapshot, then
// the log. The replay runs beside the published state and replaces it when it is newer;
// at equal revisions both must have the same hash.
//
// An entry that this software is too old for halts the fsm: that entry and all after it
// wait in the log for newer software, and no snapshot is taken over them. A state that
// differs from the majority's is replaced (Host.FetchAnew): until the log has been
// fetched anew, the old state is served.
type FSM struct {
	// ctx ends when the node closes: only then does a record that cannot be
	// written stop holding up the log.
	ctx    context.Context
	log    *slog.Logger
	record *raftdir.Record
	// floor is the least revision that may be published.
	floor atomic.Uint64
	// Versions are the cluster versions that this software supports. Step applies an
	// entry of the log; an error halts.
	Versions state.Versions
	Step     raftdir.ApplyFunc

	// replay is the state that follows from what Raft has handed over since its start. Only
	// Raft's FSM goroutine uses it.
	replay *state.State
	// configuration is the newest committed one.
	configuration atomic.Pointer[raft.Configuration]

	published atomic.Pointer[state.State]
	// applied is the revision that all watchers have seen.
	applied atomic.Uint64
	notify  func()

	// checked is the state's hash at the last CheckState command.
	checked atomic.Pointer[checked]
	// halted is why nothing more is applied, doubted why the published state is about
	// to be replaced; nil: that is not so.
	halted, doubted atomic.Pointer[string]

	// watching serialises publishing and registering.
	watching sync.Mutex
	watchers []func(Change)

	// moved is closed and replaced when applied moves.
	moving sync.Mutex
	moved  chan struct{}
}

// checked is the hash of the state at the revision of a CheckState.
type checked struct{ revision, hash uint64 }

// Change is the control state before and after a change, and which keys may differ.
type Change struct {
	Old, New *state.State
	Keys     state.ChangedKeys
}

var (
	_ raft.BatchingFSM        = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// NewFSM begins with the empty state. notify is called after each change, and ctx ends when the node closes.
func NewFSM(ctx context.Context, log *slog.Logger, notify func()) *FSM {
	f := &FSM{ctx: ctx, log: log, notify: notify, replay: state.EmptyState(), moved: make(chan struct{}), Versions: state.Versions{Oldest: state.OldestVersion, Newest: state.NewestVersion}}
	f.Step = raftdir.ApplyFuncOf(f.Versions)
	f.published.Store(state.EmptyState())
	return f
}

// State is the newest state that may be served by; never nil.
func (f *FSM) State() *state.State { return f.published.Load() }

// Applied is the newest revision that all watchers have seen.
func (f *FSM) Applied() uint64 { return f.applied.Load() }

// Watch calls w for each change from now on, and at once with the present state.
func (f *FSM) Watch(w func(Change)) {
	f.watching.Lock()
	defer f.watching.Unlock()
	f.watchers = append(f.watchers, w)
	if st := f.State(); st.Revision() > 0 {
		w(Change{Old: state.EmptyState(), New: st, Keys: state.AllChanged})
	}
}

// Begin publishes the state that was rebuilt from disk, before Raft runs. A state below
// the floor is not published.
func (f *FSM) Begin(st *state.State, store *raftdir.Store) {
	f.record = store.Record
	f.floor.Store(store.Floor)
	f.replay = state.EmptyState()
	if st.Revision() == 0 || st.Revision() < f.floor.Load() {
		return
	}
	f.Publish(Change{Old: f.State(), New: st, Keys: state.AllChanged})
}

// BeginAnew starts over with an empty log. The published state stays until the log,
// fetched anew, has reached its revision; then it is replaced, even at the same revision.
func (f *FSM) BeginAnew(store *raftdir.Store, why string) {
	f.record = store.Record
	f.floor.Store(store.Floor)
	f.replay = state.EmptyState()
	f.checked.Store(nil)
	f.halted.Store(nil)
	f.Doubt(why)
}

// Doubt says why the published state is about to be replaced; "": it is not.
func (f *FSM) Doubt(why string) { f.doubted.Store(&why) }

// Behind says that this node has joined a moment ago, and has no state yet in which it is
// a member.
func (f *FSM) Behind() bool { return f.State().Revision() < f.floor.Load() }

// Floor is the least revision that may be published.
func (f *FSM) Floor() uint64 { return f.floor.Load() }

// Checked is the revision of the last CheckState command, and the state's hash there; 0: there was none.
func (f *FSM) Checked() (revision, hash uint64) {
	if c := f.checked.Load(); c != nil {
		return c.revision, c.hash
	}
	return 0, 0
}

// Halted is why the log is not applied any more; "": it is applied.
func (f *FSM) Halted() string { return textOf(f.halted.Load()) }

// Doubted is why the published state is about to be replaced; "": it is not.
func (f *FSM) Doubted() string { return textOf(f.doubted.Load()) }

func textOf(p *string) string {
	if p == nil {
		return ""
	}
	return *p
}

// halt stops applying the log. Raft goes on storing it.
func (f *FSM) halt(at uint64, err error) error {
	err = fmt.Errorf("log entry %d: %w", at, err)
	text := err.Error()
	if f.halted.Swap(&text) == nil {
		f.log.Error("this node is too old for the log and applies nothing more: start newer software", "revision", f.State().Revision(), "err", err)
	}
	f.notify()
	return err
}

// Apply is not called by Raft, which prefers ApplyBatch.
func (f *FSM) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies entries in their order, records the last revision once,
// and publishes each change.
func (f *FSM) ApplyBatch(entries []*raft.Log) []any {
	answers := make([]any, len(entries))
	changes := make([]Change, 0, len(entries))
	for i, entry := range entries {
		switch entry.Type {
		case raft.LogCommand:
			change, result, err := f.applyNext(entry)
			if err != nil {
				answers[i] = err
				continue
			}
			changes = append(changes, change)
			answers[i] = result
		case raft.LogConfiguration:
			f.StoreConfiguration(entry.Index, raft.DecodeConfiguration(entry.Data))
		}
	}
	if err := f.advance(changes); err != nil {
		for i := range answers {
			answers[i] = err
		}
	}
	return answers
}

// applyNext applies one command to the replay.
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
		f.checked.Store(&checked{next.Revision(), next.Hash()})
	}
	change := Change{f.replay, next, result.Changed}
	f.replay = next
	return change, result, nil
}

// advance publishes what is newer than the published state.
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
		f.log.Info("the control state was fetched anew", "revision", f.State().Revision())
	}
	return nil
}

// compare checks a replayed state against the published one of the same revision. If they
// are equal it returns the latter, so that both share their memory.
func (f *FSM) compare(replayed *state.State) *state.State {
	st := f.State()
	switch {
	case replayed.Revision() != st.Revision(), f.Doubted() != "":
		return replayed
	case replayed.Hash() == st.Hash():
		return st
	}
	f.log.Error("the log gives another state than the one rebuilt at the start",
		"revision", st.Revision(), "rebuilt", st.Hash(), "replayed", replayed.Hash())
	return replayed
}

// recordRevision tries until the node closes. A node that cannot record stays behind,
// which the others see, and serves by the state that it has.
func (f *FSM) recordRevision(rev uint64) error {
	const pause = time.Second
	for {
		err := f.record.Write(rev)
		if err == nil {
			return nil
		}
		f.log.Error("cannot record the revision; this node stays behind", "revision", rev, "err", err)
		select {
		case <-f.ctx.Done():
			return fmt.Errorf("closing: %w", err)
		case <-time.After(pause):
		}
	}
}

// Publish makes a state the one that is served by, and tells the watchers.
func (f *FSM) Publish(c Change) {
	f.watching.Lock()
	f.published.Store(c.New)
	for _, w := range f.watchers {
		w(c)
	}
	// Before applied: a waiter that still finds the state in doubt at this revision would
	// wait for the next one, and there may be none.
	f.doubted.Store(nil)
	f.applied.Store(c.New.Revision())
	f.watching.Unlock()
	f.moving.Lock()
	close(f.moved)
	f.moved = make(chan struct{})
	f.moving.Unlock()
	f.notify()
}

// Moved is closed when a state is published, also one that replaces another of the same
// revision.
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

// Configuration is the newest committed configuration of Raft that this node knows.
func (f *FSM) Configuration() raft.Configuration {
	if c := f.configuration.Load(); c != nil {
		return *c
	}
	return raft.Configuration{}
}

// Restore decodes a snapshot completely before it is used. A state that is older than the
// published one only becomes the replay.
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

// Snapshot takes a pointer to the state, which Persist writes later. It fails if the fsm is
// halted: what was not applied must stay in the log.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if why := f.Halted(); why != "" {
		return nil, errors.New("no snapshot: halted at " + why)
	}
	return raftdir.Snapshot{State: f.replay}, nil
}
