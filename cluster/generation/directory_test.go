package generation

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A node that can no longer write its data directory's generation number keeps running without
// rollback detection, and is not mistaken for a copy of itself.
func TestANodeWithoutAGenerationIsTheNode(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	if err := os.Mkdir(filepath.Join(dir, "generation"), 0o700); err != nil { // a directory at this path makes opening the file fail
		t.Fatal(err)
	}
	g := New(Config{Dir: dir, Process: 2, Log: slog.New(slog.DiscardHandler)})
	g.Open()
	defer g.Close()
	var leader Memory
	leader.Load(map[string]Seen{"n1": {Store: make([]byte, 16), Generation: 10, Process: 1}})
	leader.Judge(&clusterpb.Report{Node: "n1", StoreId: make([]byte, 16), Generation: g.Number(), Process: 2}, now, time.Second, true)
	g.HearLeader(leader.Known("n1", now), "n2")
	if !g.Settled() {
		t.Error("the leader takes it for a copy, and never learns its address")
	}
}

// backDirectory returns a Directory that has recorded a rollback from generation 20 to 10.
func backDirectory(t *testing.T, silence time.Duration) *Directory {
	t.Helper()
	dir := t.TempDir()
	for name, number := range map[string]uint64{"generation": 10, "generation.newest": 20} {
		r, err := raftdir.OpenRecord(filepath.Join(dir, name))
		if err := errors.Join(err, r.Write(number), r.Close()); err != nil {
			t.Fatal(err)
		}
	}
	g := New(Config{
		Dir: dir, Process: 2, Silence: silence, Fresh: time.Second, Log: slog.New(slog.DiscardHandler),
		DeclareGap: func(_, _ time.Time) error { return nil }, FellBack: func() {}, Refuse: func(string) { t.Error("it is refused") },
	})
	g.Open()
	t.Cleanup(func() { _ = g.Close() })
	if g.Outdated() == "" {
		t.Fatal("it does not know that it went back")
	}
	return g
}

// A node's data directory was rolled back, and all members that had seen the newer directory were
// replaced while the node was down. The node must still become a full member again.
func TestADirectoryWhoseNewerOneIsForgottenTakesItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := backDirectory(t, 10*time.Minute)
		hear := func() {
			g.HearLeader(&clusterpb.KnownGeneration{StoreId: make([]byte, 16), Generation: g.Number(), Process: 2, NoVote: true}, "n1")
		}
		hear()
		if g.Outdated() != "" {
			t.Error("it has no vote, and may not follow the log")
		}
		time.Sleep(11 * time.Minute)
		hear()
		if g.WentBack() != "" {
			t.Error("it never takes the place of the newer one")
		}
	})
}

// A machine restored from a snapshot that includes its memory keeps the same process ID.
func TestAProcessThatWentBackTakesItsPlaceAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := backDirectory(t, 10*time.Minute)
		hear := func(newest uint64) {
			g.HearLeader(&clusterpb.KnownGeneration{StoreId: make([]byte, 16), Generation: newest, Process: 2, NoVote: true}, "n1")
		}
		hear(30)
		time.Sleep(11 * time.Minute)
		hear(31)
		if g.WentBack() == "" {
			t.Error("it takes the place of a newer one that runs")
		}
		time.Sleep(11 * time.Minute)
		hear(31)
		if g.WentBack() != "" {
			t.Error("it never takes the place of the newer one")
		}
	})
}
