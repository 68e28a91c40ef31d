package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/raftdir"
)

// heard collects the revisions that a node publishes from its start on.
type heard struct {
	mu        sync.Mutex
	revisions []uint64
	first     Change
}

func (h *heard) hear(c Change) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.revisions) == 0 {
		h.first = c
	}
	h.revisions = append(h.revisions, c.New.Revision())
}

// least waits for the first change: a state can be read a moment before its watchers hear
// of it.
func (h *heard) least(b *bed) (uint64, Change) {
	b.t.Helper()
	b.eventually("a change is told of", func() string {
		h.mu.Lock()
		defer h.mu.Unlock()
		if len(h.revisions) == 0 {
			return "none is"
		}
		return ""
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.revisions[0], h.first
}

// TestACrashWhileTheLogIsFetchedAnewPublishesNothingOlder: the log was
// dropped, the leader has not sent it again yet, and the process ends.
func TestACrashWhileTheLogIsFetchedAnewPublishesNothingOlder(t *testing.T) {
	b := newBed(t)
	b.cluster(3, InitRequest{})
	b.voters(3)
	last := b.nodes[2]
	for _, id := range []string{"a", "b", "c"} {
		b.nodes[0].propose(putTenant(id))
	}
	b.agree()
	announced := last.node.State().Revision()
	b.nodes[0].stop()
	b.nodes[1].stop()
	last.node.raft.fetchAnew(last.node.engine.Load(), "a test says so")
	if got := last.node.State().Revision(); got < announced || last.node.fsm.Doubted() == "" { // the leader may have made a change of its own
		t.Fatalf("revision %d, doubted %q: want what was there, in doubt", got, last.node.fsm.Doubted())
	}
	last.stop()

	var h heard
	b.adjust = func(n *Node, i int) {
		if i == 2 {
			n.OnChange(h.hear)
		}
	}
	last.last.Store(0) // it comes back with less, and must not show it
	last.start()
	if got := last.node.State().Revision(); got != 0 {
		t.Errorf("it serves by revision %d before it has heard anything", got)
	}
	b.nodes[0].start()
	b.nodes[1].start()
	b.agree()
	b.nodes[0].propose(putTenant("d"))
	b.agree()
	least, first := h.least(b)
	if least < announced {
		t.Errorf("it published revision %d after it had announced %d", least, announced)
	}
	if !first.Keys.AllTenants || first.Old.Revision() != 0 || first.Old.TenantCount() != 0 {
		t.Errorf("the first change is from revision %d, of %+v: watchers miss what came before", first.Old.Revision(), first.Keys)
	}
}

// TestANodeThatJoinsAgainPublishesNoOldState: after a restart, too.
func TestANodeThatJoinsAgainPublishesNoOldState(t *testing.T) {
	b := newBed(t)
	b.cluster(3, InitRequest{Name: "test", ReplicationFactor: 2})
	b.voters(3)
	leader := b.leader()
	i := 0
	if b.nodes[i] == leader {
		i = 1
	}
	n := b.nodes[i]
	n.rejoin(leader)
	b.agree()
	joined := n.node.State().Member(n.name).GetIncarnation()
	if floor, err := raftdir.ReadFloor(n.node.raftDir()); err != nil || floor < joined {
		t.Fatalf("floor %d, %v: want %d at least", floor, err, joined)
	}
	n.stop()
	if err := raftdir.Quarantine(filepath.Join(n.dir, "raft")); err != nil { // a crash before the log was sent
		t.Fatal(err)
	}
	var h heard
	b.adjust = func(node *Node, k int) {
		if k == i {
			node.OnChange(h.hear)
		}
	}
	n.last.Store(0)
	n.start()
	b.agree()
	if least, _ := h.least(b); least < joined {
		t.Errorf("it published revision %d, and joined again at %d", least, joined)
	}
}

// TestDoubtEndsBeforeARevisionCountsAsApplied: a node that joins waits for both,
// and in a quiet cluster no other revision comes.
func TestDoubtEndsBeforeARevisionCountsAsApplied(t *testing.T) {
	d := openDisk(t, t.TempDir())
	entries := d.log(initCommand(), putTenant("a"))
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

// TestOnlyTheNewestOldControlStatesAreKept: no more, and nothing else goes.
func TestOnlyTheNewestOldControlStatesAreKept(t *testing.T) {
	dir := t.TempDir()
	var want []string
	for i := range 6 {
		name := bakName(time.Unix(int64(1e9+i*86400*40), 0))
		if err := os.MkdirAll(filepath.Join(dir, name, "pki"), 0o700); err != nil {
			t.Fatal(err)
		}
		if i >= 6-keptBaks {
			want = append(want, name)
		}
	}
	for _, other := range []string{"raft", "raft.bak-mine", "tenants"} {
		if err := os.Mkdir(filepath.Join(dir, other), 0o700); err != nil {
			t.Fatal(err)
		}
		want = append(want, other)
	}
	if err := dropOldBaks(dir); err != nil {
		t.Fatal(err)
	}
	var got []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		got = append(got, e.Name())
	}
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Fatalf("left: %v, want %v", got, want)
	}
}

// TestAnOldControlStateIsNotOverwritten: a node gives its control state up twice in a second.
func TestAnOldControlStateIsNotOverwritten(t *testing.T) {
	dir, now := t.TempDir(), time.Unix(1e9, 0)
	for _, want := range []string{bakName(now), bakName(now.Add(time.Second)), bakName(now.Add(2 * time.Second))} {
		path := bakPath(dir, now)
		if path != filepath.Join(dir, want) {
			t.Errorf("%s, want %s", path, want)
		}
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
}
