package consensus

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// slowLink is a relay in front of a node. All connections share one queue of unlimited size.
type slowLink struct {
	bytesPerSecond int
	queue          chan packet
	hung           atomic.Bool
}

type packet struct {
	to   net.Conn
	data []byte
}

func (b *raftBed) slowDown(name string, bytesPerSecond int) *slowLink {
	link := &slowLink{bytesPerSecond: bytesPerSecond, queue: make(chan packet, 1<<14)}
	listener := testkit.Listen(b.t)
	b.t.Cleanup(func() { _ = listener.Close() })
	b.relays = map[string]string{name: listener.Addr().String()}
	go link.transmit(b.t.Context().Done())
	go func() {
		for {
			from, err := listener.Accept()
			if err != nil {
				return
			}
			if to, err := network.Dial(b.t.Context(), "tcp", b.nodes[name].door.Addr().String()); err == nil {
				go link.relay(from, to)
			}
		}
	}()
	return link
}

func (l *slowLink) relay(from, to net.Conn) {
	defer to.Close()
	go func() {
		_, _ = io.Copy(from, to)
		_ = from.Close()
	}()
	for {
		data := make([]byte, 8<<10)
		n, err := from.Read(data)
		if err != nil {
			return
		}
		l.queue <- packet{to, data[:n]}
	}
}

func (l *slowLink) transmit(done <-chan struct{}) {
	for {
		var p packet
		select {
		case <-done:
			return
		case p = <-l.queue:
		}
		select {
		case <-done:
			return
		case <-time.After(time.Duration(len(p.data)) * time.Second / time.Duration(l.bytesPerSecond)):
		}
		if !l.hung.Load() {
			_, _ = p.to.Write(p.data)
		}
	}
}

// slowPair starts the leader a, whose quorum depends on the slow link to b.
func slowPair(t *testing.T, bytesPerSecond int) (*raftBed, *slowLink) {
	b := newRaftBed(t, "a", "b")
	link := b.slowDown("b", bytesPerSecond)
	b.start(time.Second, false)
	b.elect("a", "b")
	b.apply("a", "one")
	return b, link
}

// sendSnapshot sends a snapshot from a to b, and reports whether b has accepted it.
func (b *raftBed) sendSnapshot(index uint64, size int) bool {
	a := b.nodes["a"]
	req := &raft.InstallSnapshotRequest{
		RPCHeader:       headerOf("a"),
		SnapshotVersion: raft.SnapshotVersionMax,
		Term:            a.raft.CurrentTerm(),
		LastLogIndex:    index,
		LastLogTerm:     a.raft.CurrentTerm(),
		Configuration:   raft.EncodeConfiguration(a.raft.GetConfiguration().Configuration()),
		Size:            int64(size),
	}
	var resp raft.InstallSnapshotResponse
	err := a.trans.InstallSnapshot("b", "b", req, &resp, strings.NewReader(strings.Repeat("x", size)))
	return err == nil && resp.Success
}

func headerOf(name string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(name), Addr: []byte(name)}
}

func TestALargeEntryCrossesASlowLinkWithoutAnElection(t *testing.T) {
	for size, bytesPerSecond := range map[int]int{8 << 20: 625_000, 1 << 20: 32_000} {
		testkit.Bubble(t, func(t *testing.T) {
			b, _ := slowPair(t, bytesPerSecond)
			b.apply("a", strings.Repeat("x", size))
		})
	}
}

func TestRequestsMayEndAtAChunkBoundary(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := slowPair(t, 1<<30)
		for size := chunkBytes - 300; size <= chunkBytes; size++ {
			began := time.Now()
			b.apply("a", strings.Repeat("x", size))
			if time.Since(began) >= raftRetryDelay {
				t.Fatalf("an entry of %d bytes was retried", size)
			}
		}
	})
}

func TestASlowSnapshotDoesNotBlockTheMainLoop(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := slowPair(t, 32_000)
		accepted := make(chan bool, 1)
		go func() { accepted <- b.sendSnapshot(100, 2<<20) }()
		time.Sleep(30 * time.Second)
		began := time.Now()
		_ = b.nodes["b"].raft.VerifyLeader().Error()
		if took := time.Since(began); took > 0 {
			t.Errorf("the watchdog's probe took %s", took)
		}
		if !<-accepted || b.nodes["b"].raft.AppliedIndex() != 100 {
			t.Error("the snapshot was not installed")
		}
	})
}

func TestALongRequestEndsWithinSeconds(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*raftBedNode, *slowLink)
		limit time.Duration
	}{
		"hung peer":   {func(_ *raftBedNode, l *slowLink) { l.hung.Store(true) }, stallTimeout},
		"shutdown":    {func(a *raftBedNode, _ *slowLink) { a.raft.Shutdown() }, time.Second},
		"transfer":    {func(a *raftBedNode, _ *slowLink) { a.trans.transfer("b") }, time.Second},
		"removal":     {func(a *raftBedNode, _ *slowLink) { a.raft.RemoveServer("b", 0, 0) }, time.Second},
		"abandonment": {func(a *raftBedNode, _ *slowLink) { a.trans.abandoned.Store(&abandonment{term: 99}) }, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newRaftBed(t, "a", "b", "c")
				link := b.slowDown("b", 32_000)
				b.start(time.Minute, false)
				b.elect("a", "c")
				accepted := make(chan bool, 1)
				go func() { accepted <- b.sendSnapshot(100, 2<<20) }()
				time.Sleep(15 * time.Second)
				began := time.Now()
				c.event(b.nodes["a"], link)
				if len(accepted) > 0 || <-accepted || time.Since(began) > c.limit {
					t.Errorf("the request ended %s after the event, want a failure within %s", time.Since(began), c.limit)
				}
				_ = b.nodes["a"].trans.Close()
			})
		})
	}
}
