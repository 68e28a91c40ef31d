package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The FSM must stop reporting that its state is about to be replaced (Doubted) before it reports the
// new revision as applied. A joining node waits for both events, and an idle cluster produces no
// further revision to wake the node.
func TestDoubtEndsBeforeARevisionCountsAsApplied(t *testing.T) {
	d := openDisk(t, t.TempDir())
	entries := d.log(clustertest.InitCommand(), clustertest.PutTenant("a"))
	d.fsm.ApplyBatch(entries)
	last := d.fsm.Applied()
	d.fsm.BeginAnew(d.store, "a test says so")
	told := 0
	d.fsm.notify = func() {
		told++
		if d.fsm.Applied() == last && d.fsm.Doubted() != "" {
			t.Errorf("revision %d is applied and in doubt", last)
		}
	}
	d.fsm.ApplyBatch(entries)
	if told == 0 || d.fsm.Doubted() != "" {
		t.Errorf("told %d times, in doubt: %q", told, d.fsm.Doubted())
	}
}

// rawDisk is a Raft directory with an FSM that the test drives directly, so that it can simulate a
// crash between any two steps.
type rawDisk struct {
	t     *testing.T
	dir   string
	store *raftdir.Store
	fsm   *FSM
	next  uint64
}

func openDisk(t *testing.T, dir string) *rawDisk {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	store, err := raftdir.Open(dir, raftdir.NewLogger(nil))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	st, err := store.ReplayRecorded(state.Versions{Oldest: 1, Newest: state.NewestVersion}, raftdir.ApplyFuncOf(state.Versions{Oldest: 1, Newest: state.NewestVersion}))
	if err != nil {
		t.Fatal(err)
	}
	d := &rawDisk{t: t, dir: dir, store: store, fsm: NewFSM(ctx, slog.New(slog.DiscardHandler), func() {})}
	d.fsm.Begin(st, store)
	last, err := store.Logs.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	d.next = last + 1
	return d
}

// log stores commands as Raft does before they are committed.
func (d *rawDisk) log(cmds ...*clusterpb.Command) []*raft.Log {
	d.t.Helper()
	var entries []*raft.Log
	for _, cmd := range cmds {
		cmd.TimeMs = 1
		text, err := state.EncodeCommand(cmd)
		if err != nil {
			d.t.Fatal(err)
		}
		entries = append(entries, &raft.Log{Index: d.next, Term: 1, Type: raft.LogCommand, Data: text})
		d.next++
	}
	if err := d.store.Logs.StoreLogs(entries); err != nil {
		d.t.Fatal(err)
	}
	return entries
}

// snapshot takes and persists an FSM snapshot at the last entry, as Raft would.
func (d *rawDisk) snapshot() {
	d.t.Helper()
	snap, err := d.fsm.Snapshot()
	if err != nil {
		d.t.Fatal(err)
	}
	sink, err := d.store.Snapshots.Create(raft.SnapshotVersionMax, d.next-1, 1, raft.Configuration{}, 0, nil)
	if err != nil {
		d.t.Fatal(err)
	}
	if err := snap.Persist(sink); err != nil {
		d.t.Fatal(err)
	}
}

// crashed returns the state that a node would restore if it crashed now.
func (d *rawDisk) crashed() *state.State {
	d.t.Helper()
	store, err := raftdir.Open(clustertest.CopyDir(d.t, d.dir), raftdir.NewLogger(nil))
	if err != nil {
		d.t.Fatal(err)
	}
	defer store.Close()
	st, err := store.ReplayRecorded(state.Versions{Oldest: 1, Newest: state.NewestVersion}, raftdir.ApplyFuncOf(state.Versions{Oldest: 1, Newest: state.NewestVersion}))
	if err != nil {
		d.t.Fatal(err)
	}
	return st
}

func (d *rawDisk) wants(what string, got, want *state.State) {
	d.t.Helper()
	if got.Revision() != want.Revision() || got.Hash() != want.Hash() {
		d.t.Errorf("%s: the next start is at %d (%x), want %d (%x)", what, got.Revision(), got.Hash(), want.Revision(), want.Hash())
	}
}

func TestACrashAtEachLineLosesNothingThatWasServed(t *testing.T) {
	d := openDisk(t, t.TempDir())
	d.fsm.ApplyBatch(d.log(clustertest.InitCommand(), clustertest.PutTenant("a")))
	before := d.fsm.State()

	entries := d.log(clustertest.PutTenant("b"), clustertest.PutTenant("c"))
	d.wants("logged, not yet committed", d.crashed(), before)

	var during []*state.State
	d.fsm.Watch(func(c Change) {
		if c.New.Revision() > before.Revision() {
			during = append(during, d.crashed())
		}
	})
	d.fsm.ApplyBatch(entries)
	after := d.fsm.State()
	if len(during) != 2 {
		t.Fatalf("%d changes were published, want 2", len(during))
	}
	for _, st := range during {
		d.wants("recorded, while being published", st, after)
	}
	d.wants("published", d.crashed(), after)

	d.snapshot()
	d.wants("snapshot written", d.crashed(), after)
	if err := d.store.Logs.DeleteRange(1, d.next-1); err != nil {
		t.Fatal(err)
	}
	d.wants("log compacted", d.crashed(), after)

	d.fsm.ApplyBatch(d.log(clustertest.PutTenant("d")))
	d.wants("one entry after the snapshot", d.crashed(), d.fsm.State())
	// A barrier entry advances Raft's index but not the revision.
	if err := d.store.Logs.StoreLog(&raft.Log{Index: d.next, Term: 1, Type: raft.LogBarrier}); err != nil {
		t.Fatal(err)
	}
	d.next++
	d.fsm.ApplyBatch(d.log(clustertest.PutTenant("e")))
	d.wants("entries around a barrier", d.crashed(), d.fsm.State())
}

func TestATornRecordIsTheOneBefore(t *testing.T) {
	d := openDisk(t, t.TempDir())
	d.fsm.ApplyBatch(d.log(clustertest.InitCommand()))
	before := d.fsm.State()
	d.fsm.ApplyBatch(d.log(clustertest.PutTenant("a")))
	after := d.fsm.State()
	path := filepath.Join(d.dir, "revision")
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for place := range 2 {
		torn := bytes.Clone(whole)
		torn[place*raftdir.RecordCopyDistance] ^= 0xff
		if err := os.WriteFile(path, torn, 0o600); err != nil {
			t.Fatal(err)
		}
		switch st := d.crashed(); st.Revision() {
		case before.Revision():
			d.wants("torn", st, before)
		case after.Revision():
			d.wants("torn", st, after)
		default:
			t.Errorf("place %d torn: at %d, want %d or %d", place, st.Revision(), before.Revision(), after.Revision())
		}
	}
}

func TestNothingIsServedThatIsNotRecorded(t *testing.T) {
	d := openDisk(t, t.TempDir())
	d.fsm.ApplyBatch(d.log(clustertest.InitCommand()))
	before := d.fsm.State()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	d.fsm.ctx = ctx // simulate a node that is closing and whose disk has failed
	if err := d.store.Record.Close(); err != nil {
		t.Fatal(err)
	}
	for _, answer := range d.fsm.ApplyBatch(d.log(clustertest.PutTenant("a"))) {
		if _, failed := answer.(error); !failed {
			t.Errorf("an entry that was not recorded is answered with %v", answer)
		}
	}
	if d.fsm.State() != before || d.fsm.Applied() != before.Revision() {
		t.Errorf("served at %d, recorded %d", d.fsm.State().Revision(), before.Revision())
	}
}

func TestAReplayDoesNotGoBackwards(t *testing.T) {
	dir := t.TempDir()
	d := openDisk(t, dir)
	all := d.log(clustertest.InitCommand(), clustertest.PutTenant("a"))
	d.fsm.ApplyBatch(all)
	d.snapshot()
	more := d.log(clustertest.PutTenant("b"), clustertest.PutTenant("c"))
	d.fsm.ApplyBatch(more)
	served := d.fsm.State()
	if err := d.store.Close(); err != nil {
		t.Fatal(err)
	}

	again := openDisk(t, dir)
	var heard []uint64
	again.fsm.Watch(func(c Change) { heard = append(heard, c.New.Revision()) })
	d.wants("restart", again.fsm.State(), served)
	// Simulate Raft restoring its snapshot and delivering the log again.
	list, err := again.store.Snapshots.List()
	if err != nil || len(list) != 1 {
		t.Fatalf("snapshots %v, %v", list, err)
	}
	_, r, err := again.store.Snapshots.Open(list[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	if err := again.fsm.Restore(r); err != nil {
		t.Fatal(err)
	}
	if again.fsm.State().Revision() != served.Revision() {
		t.Errorf("a restored snapshot took the state back to %d", again.fsm.State().Revision())
	}
	again.fsm.ApplyBatch(more[:1])
	again.fsm.ApplyBatch(more[1:])
	if again.fsm.replay != again.fsm.State() {
		t.Error("the replay has not met the published state")
	}
	again.fsm.ApplyBatch(again.log(clustertest.PutTenant("d")))
	if got, want := fmt.Sprint(heard), fmt.Sprint([]uint64{served.Revision(), served.Revision() + 1}); got != want {
		t.Errorf("watchers heard of %s, want %s", got, want)
	}
}

func TestABrokenSnapshotChangesNothing(t *testing.T) {
	d := openDisk(t, t.TempDir())
	d.fsm.ApplyBatch(d.log(clustertest.InitCommand(), clustertest.PutTenant("a")))
	before := d.fsm.State()
	var text bytes.Buffer
	if _, err := before.WriteTo(&text); err != nil {
		t.Fatal(err)
	}
	for _, cut := range []int{0, 1, text.Len() / 2, text.Len() - 1} {
		if err := d.fsm.Restore(io.NopCloser(bytes.NewReader(text.Bytes()[:cut]))); err == nil {
			t.Errorf("%d of %d bytes of a snapshot are restored", cut, text.Len())
		}
		if d.fsm.State() != before || d.fsm.replay != before {
			t.Fatal("a broken snapshot has changed the state")
		}
	}
}

func TestADirectoryIsOpenedOnce(t *testing.T) {
	d := openDisk(t, t.TempDir())
	if _, err := raftdir.Open(d.dir, raftdir.NewLogger(nil)); !errors.Is(err, raftdir.ErrInUse) {
		t.Errorf("opened twice: %v, want ErrInUse", err)
	}
	info, err := os.Stat(d.dir)
	if err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the raft directory is %v, %v; want 0700", info.Mode(), err)
	}
}

func TestANodeHaltsAtAnEntryThatItIsTooOldFor(t *testing.T) {
	f := openDisk(t, t.TempDir()).fsm
	before := clustertest.InitialState(t)
	f.Publish(Change{Old: f.State(), New: before, Keys: state.AllChanged})
	f.replay = before
	entry := func(i uint64, cmd *clusterpb.Command) *raft.Log {
		cmd.TimeMs = 1000
		text, err := state.EncodeCommand(cmd)
		if err != nil {
			t.Fatal(err)
		}
		return &raft.Log{Index: before.Revision() + i, Type: raft.LogCommand, Data: text}
	}
	answers := f.ApplyBatch([]*raft.Log{entry(1, clustertest.PutTenant("a")), entry(2, clustertest.Future()), entry(3, clustertest.PutTenant("b"))})
	if _, ok := answers[0].(state.Result); !ok {
		t.Errorf("what comes before is applied: %v", answers[0])
	}
	for _, a := range answers[1:] {
		if _, ok := a.(error); !ok {
			t.Errorf("answer %v, want an error", a)
		}
	}
	st := f.State()
	if st.Tenant("a") == nil || st.Tenant("b") != nil || st.Revision() != before.Revision()+1 || f.Halted() == "" {
		t.Errorf("halted %q at revision %d", f.Halted(), st.Revision())
	}
	if _, err := f.Snapshot(); err == nil {
		t.Error("a snapshot is taken over what was not applied")
	}

	// An unknown field is rejected in the same way as an unknown command.
	deep := clustertest.PutTenant("c")
	deep.GetPutTenant().ProtoReflect().SetUnknown(clustertest.Future().ProtoReflect().GetUnknown())
	if err := f.Versions.CheckCommand(deep); !errors.Is(err, state.ErrClusterVersion) {
		t.Errorf("an unknown field: %v", err)
	}
	raise := &clusterpb.Command{Change: &clusterpb.Command_RaiseVersion{RaiseVersion: &clusterpb.RaiseVersion{Version: clustertest.NextVersion}}}
	if err := f.Versions.CheckCommand(raise); !errors.Is(err, state.ErrClusterVersion) {
		t.Errorf("a newer version: %v", err)
	}
	born := &clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{ClusterVersion: clustertest.NextVersion}}}
	if err := f.Versions.CheckCommand(born); !errors.Is(err, state.ErrClusterVersion) {
		t.Errorf("a cluster that begins with a newer version: %v", err)
	}
}
