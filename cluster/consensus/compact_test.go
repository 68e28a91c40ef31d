package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// startAlone starts the only voter of a cluster in dir, and waits until it leads.
func startAlone(t *testing.T, dir string) *Engine {
	t.Helper()
	d := openDisk(t, dir)
	h := &Host{
		Name:     "a",
		DataDir:  dir,
		Timing:   timing.Timing{}.WithDefaults(),
		Log:      d.fsm.log,
		Door:     newRaftBed(t, "a").nodes["a"].door,
		FSM:      d.fsm,
		Ctx:      t.Context(),
		Now:      time.Now,
		Outdated: func() string { return "" },
	}
	e, err := h.RunRaft(d.store)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.halt() })
	_ = e.Bootstrap("a") // fails after a restart
	testkit.Until(t, "a leads", e.Leads)
	if _, err := e.Apply(t.Context(), clustertest.InitCommand()); err != nil {
		t.Fatal(err)
	}
	return e
}

// The commands are invalid, and each process applies too few of them to trigger a snapshot by itself.
func TestTheLogIsBoundedInBytesAcrossRestarts(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		for range 6 {
			e := startAlone(t, dir)
			for range 3 {
				if err := e.Raft.Apply(make([]byte, 1<<20), 0).Error(); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
			size := 0
			first := e.Raft.LastIndex() + 1
			for entry := (raft.Log{}); e.Store.Logs.GetLog(first-1, &entry) == nil; first-- {
				size += len(entry.Data)
			}
			if size > 2*minCompactBytes+1<<20 { // the last entry of the previous snapshot is kept
				t.Errorf("the log holds %d bytes", size)
			}
			if list, err := e.Store.Snapshots.List(); err != nil || (len(list) > 1 && first > list[1].Index) {
				t.Errorf("the log starts at %d, after the previous snapshot: %v", first, err)
			}
			if err := e.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestALargeStateIsSnapshottedLessOften(t *testing.T) {
	d := openDisk(t, t.TempDir())
	c, err := newCompactor(d.fsm, d.store.Logs, d.store.Snapshots)
	if err != nil {
		t.Fatal(err)
	}
	c.setPrevious(&raft.SnapshotMeta{Size: 24 << 20})
	data := make([]byte, 1<<20)
	for i := uint64(1); i <= 24; i++ {
		c.ApplyBatch([]*raft.Log{{Index: i, Data: data}})
		if due := len(c.due) > 0; due != (i == 24) {
			t.Errorf("after %d MiB, a snapshot is due: %t", i, due)
		}
	}
}

func TestAFollowerAcceptsARepeatedRequestAfterCompaction(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := slowPair(t, 1<<30)
		b.apply("a", "two")
		follower := b.nodes["b"]
		testkit.Until(t, "b applied two", func() bool { return follower.fsm.has("two") })
		last := follower.raft.LastIndex()
		term := follower.raft.CurrentTerm()
		accepts := func(leaderTerm, previousTerm uint64) bool {
			req := &raft.AppendEntriesRequest{RPCHeader: headerOf("a"), Term: leaderTerm, PrevLogEntry: last - 2, PrevLogTerm: previousTerm}
			for i := last - 1; i <= last+1; i++ {
				req.Entries = append(req.Entries, &raft.Log{Index: i, Term: term})
			}
			var resp raft.AppendEntriesResponse
			return b.nodes["a"].trans.AppendEntries("b", "b", req, &resp) == nil && resp.Success
		}
		if accepts(term, term+1) {
			t.Error("a mismatch with a stored entry was accepted")
		}
		if err := follower.disk.DeleteRange(1, last-1); err != nil {
			t.Fatal(err)
		}
		if accepts(term-1, term) {
			t.Error("a deposed leader's request was accepted")
		}
		if !accepts(term, term) || follower.raft.LastIndex() != last+1 {
			t.Error("the repeated request's new entry was not stored")
		}
		if !b.sendSnapshot(last-2, 100) || follower.raft.AppliedIndex() != last {
			t.Error("an older snapshot must be acknowledged, but not installed")
		}
	})
}
