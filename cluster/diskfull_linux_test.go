//go:build integration

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// smallDisk mounts a tmpfs of the given size on a directory. It requires root.
func smallDisk(t *testing.T, dir string, size int64) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", size)); err != nil {
		testkit.Missing(t, fmt.Sprintf("the right to mount a tmpfs (%v)", err))
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount: %v", err)
		}
	})
}

// fillDisk writes to the directory until fewer than left bytes are free.
func fillDisk(t *testing.T, dir string, left int64) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "filler"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 4096); ; {
		free, err := consensus.FreeBytes(dir)
		if err != nil {
			t.Fatal(err)
		}
		if free < max(left, 4096) {
			return
		}
		if _, err := f.Write(block); errors.Is(err, syscall.ENOSPC) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

const mib = 1 << 20

// smallMarks scales the free space thresholds down for a 40 MiB disk.
func smallMarks(n *Node) {
	n.disk.BallastBytes, n.disk.TightBytes, n.disk.FullBytes, n.disk.LowBytes = 2*mib, 8*mib, 4*mib, mib
}

func TestAFullDiskLosesNothing(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		dir := filepath.Join(t.TempDir(), "small")
		smallDisk(t, dir, 40*mib)
		b.adjust = func(n *Node, _ int) { smallMarks(n) }
		// Use a single node, so that leadership cannot be transferred.
		n := &bedNode{bed: b, name: "n1", dir: filepath.Join(dir, "n1"), timing: b.timing, address: b.address(1), store: clustertest.StoreID(7)}
		b.nodes = append(b.nodes, n)
		n.start()
		n.init(entry.InitRequest{Slots: 64})
		ballast := func() bool { st, err := os.Stat(n.node.disk.Path()); return err == nil && st.Size() == 2*mib }
		testkit.Eventually(t, "the ballast is made", func() error {
			if ballast() {
				return nil
			}
			return errors.New("there is none")
		})
		var made []string
		try := func(id string) *clusterpb.Refusal {
			answer, err := n.node.Propose(n.ctx(), clustertest.PutTenant(id))
			if err != nil {
				t.Fatalf("%s: %v", id, err)
			}
			if answer.GetRefusal() == nil {
				made = append(made, id)
			}
			return answer.GetRefusal()
		}
		try("before")

		// With free disk space below the threshold, changes are refused with a message that names
		// the node and the free and required space.
		fillDisk(t, dir, 3*mib)
		if r := try("refused"); r == nil || !strings.Contains(r.GetMessage(), "n1 is the leader") || !strings.Contains(r.GetMessage(), "4.0 MiB needed") {
			t.Errorf("on a nearly full disk: %v", r)
		}
		if !ballast() || len(n.node.Problems()) != 0 {
			t.Errorf("the ballast is given up too early: %v", n.node.Problems())
		}
		// When the disk is full, the file that reserves space is deleted so that Raft can write.
		fillDisk(t, dir, 0)
		testkit.Eventually(t, "the ballast is given up", func() error {
			if !ballast() && len(n.node.Problems()) == 1 {
				return nil
			}
			return errors.New(fmt.Sprint(n.node.Problems()))
		})
		if try("refused") == nil {
			t.Error("a change is made on a full disk")
		}
		n.restart() // a restart makes Raft write its term and vote
		b.leader()
		// Fill the reserved space that was just freed too, so that Raft cannot store log entries.
		fillDisk(t, dir, 0)
		e := n.node.raft.Engine()
		text, err := state.EncodeCommand(clustertest.PutTenant("in-vain-" + strings.Repeat("x", 60)))
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			if err := e.Raft.Apply(slices.Concat(text, make([]byte, mib)), time.Second).Error(); err != nil {
				break // the disk is now too full to store a Raft log entry
			}
		}
		n.restart()
		for _, id := range made {
			if n.node.State().Tenant(id) == nil {
				t.Errorf("%s is lost", id)
			}
		}

		// Once space is freed, the node recovers automatically.
		if err := os.Remove(filepath.Join(dir, "filler")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "changes are made again, and the ballast too", func() error {
			if r := try("after"); r != nil {
				return asError(r.GetMessage())
			}
			if !ballast() {
				return errors.New("no ballast")
			}
			return asError(strings.Join(n.node.Problems(), "; "))
		})
		n.restart()
		for _, id := range made {
			if n.node.State().Tenant(id) == nil {
				t.Errorf("%s is lost", id)
			}
		}
	})
}

// In a cluster of three voters, the leader's disk suddenly fills up completely. Another node takes
// over, and the old leader catches up once space is freed.
func TestAFullDiskOfOneNodeDoesNotStopTheCluster(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		dir := filepath.Join(t.TempDir(), "small")
		smallDisk(t, dir, 40*mib)
		b.adjust = func(n *Node, i int) {
			if i == 0 {
				smallMarks(n)
			}
		}
		n := &bedNode{bed: b, name: "n1", dir: filepath.Join(dir, "n1"), timing: b.timing, address: b.address(1), store: clustertest.StoreID(7)}
		b.nodes = append(b.nodes, n)
		n.start()
		tokens := n.init(entry.InitRequest{Slots: 64, JoinTokens: 2}).JoinTokens
		for i := range 2 {
			b.add(fmt.Sprintf("n%d", i+2)).join(tokens[i], n)
		}
		b.voters(3)
		b.agree()
		e := b.leader().node.raft.Engine()
		if b.leader() != n {
			if err := e.Raft.LeadershipTransferToServer(n.node.raft.Engine().Local, raft.ServerAddress("n1")).Error(); err != nil {
				t.Log(err)
			}
		}
		fillDisk(t, dir, 0)
		fillDisk(t, dir, 0)
		testkit.Eventually(t, "another leads", func() error {
			if b.leader() != n {
				return nil
			}
			return errors.New("n1 leads")
		})
		n.followsOnly()
		for i := range 50 { // commit more entries than the node with the full disk can store
			b.nodes[1].propose(clustertest.PutTenant(fmt.Sprintf("t%d", i)))
		}
		if err := os.Remove(filepath.Join(dir, "filler")); err != nil {
			t.Fatal(err)
		}
		b.agree()
		if n.node.State().Tenant("t49") == nil {
			t.Error("it lacks what the others made meanwhile")
		}
	})
}
