package peer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// beforeMaxAge bounds a wait that must end before Config.MaxAge fails the queued shares.
const beforeMaxAge = 20 * time.Second

func TestStreamReconnectsWhenItsPeerReturns(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPair(t, nil)
		if a := p.ask("team-a", 10); !a.stored() {
			t.Fatal(a)
		}
		p.Kill()
		testkit.Until(t, "a dead peer fails shares at once", func() bool { return p.ask("team-a", 10).Err != nil })
		p.Start()
		testkit.Within(t, beforeMaxAge, "the peer is back", func() bool { return p.ask("team-a", 10).stored() })
	})
}

func TestSenderForgetsAStoreThatIsGone(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.ask("team-a", 1)
		p.sender.Forget(func(s ring.Store) bool { return s != 2 })
		if len(p.sender.peers) != 0 {
			t.Error("the peer of a store that is gone is kept")
		}
		p.sender.Close()
		p.sender.Close()
		if a := p.ask("team-a", 1); !errors.Is(a.Err, ErrClosed) {
			t.Errorf("after Close: %v", a)
		}
	})
}

// pending returns a share whose result is discarded.
func pending(share *peerpb.Share, frames []byte, buf *pool.Buffer) *pendingShare {
	return &pendingShare{Request: Request{Share: share, Frames: frames, Buffer: buf, Done: func(Answer) {}}}
}

func TestSeriesToUncountTakeRoomAtBothEnds(t *testing.T) {
	p := &peer{tenantBytes: map[string]int64{}}
	share := pending(&peerpb.Share{Tenant: "a", Uncounted: make([]byte, 50)}, nil, pool.Get(0))
	if !p.reserve(80, share) || p.load() != 50 {
		t.Errorf("%d bytes are reserved, want 50", p.load())
	}
	if p.reserve(80, share) {
		t.Error("100 of 80 bytes are reserved")
	}
	p.end(share, Answer{})
	if p.load() != 0 {
		t.Errorf("%d bytes are still reserved", p.load())
	}
	in := &Received{}
	in.Uncounted = share.Share.Uncounted
	if n, err := in.Size(); n != 50 || err != nil {
		t.Errorf("received %d bytes (%v), want 50", n, err)
	}
}

// TestTenantCannotUseUpAPeersLimit checks that other tenants' shares still fit while one tenant's
// storage hangs on the peer.
func TestTenantCannotUseUpAPeersLimit(t *testing.T) {
	p := &peer{tenantBytes: map[string]int64{}}
	var taken []*pendingShare
	for _, tenant := range []string{"a", "a", "a", "b", "c", "d", "e"} {
		buf := pool.Get(10)
		share := pending(&peerpb.Share{Tenant: tenant}, buf.B[:10], buf)
		if p.reserve(80, share) {
			taken = append(taken, share)
		} else {
			buf.Release()
		}
	}
	var tenants []string
	for _, share := range taken {
		tenants = append(tenants, share.Share.Tenant)
		p.end(share, Answer{})
	}
	if !slices.Equal(tenants, []string{"a", "a", "b", "c", "d", "e"}) || p.load() != 0 || len(p.tenantBytes) != 0 {
		t.Errorf("took %v, %d bytes left of %v", tenants, p.load(), p.tenantBytes)
	}
}

// TestTenantThatHangsStopsNobodyElse checks that a hanging tenant occupies only some of the
// stream's concurrent appends on the peer, and leaves the rest to other tenants.
func TestTenantThatHangsStopsNobodyElse(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const shares = 2 * maxConcurrentShares
		p := newPair(t, nil)
		end, entered := make(chan struct{}), make(chan struct{}, shares)
		var stored atomic.Int64
		p.store = func(in *Received) *peerpb.ShareResult {
			if in.Tenant == "hung" {
				entered <- struct{}{}
				<-end
				stored.Add(1)
			}
			return &peerpb.ShareResult{Id: in.Id}
		}
		var done atomic.Int64
		var mu sync.Mutex
		var failed []Answer
		for range shares {
			p.send("hung", 1, func(a Answer) {
				if !a.stored() {
					mu.Lock()
					defer mu.Unlock()
					failed = append(failed, a)
				}
				done.Add(1)
			})
		}
		for range maxTenantShares {
			<-entered
		}
		for range 3 {
			other := make(chan Answer, 1)
			p.send("team-a", 1, func(a Answer) { other <- a })
			select {
			case a := <-other:
				if !a.stored() {
					t.Fatal(a)
				}
			case <-time.After(20 * time.Second):
				t.Fatal("a tenant waits for another one that hangs")
			}
		}
		if got := done.Load(); got != 0 {
			t.Errorf("%d shares of a storage that hangs are answered", got)
		}
		close(end)
		testkit.Within(t, beforeMaxAge, "the other shares are sent", func() bool { return done.Load() == shares })
		if len(failed) > 0 || stored.Load() != shares {
			t.Errorf("%d of %d stored, failed: %v", stored.Load(), shares, failed)
		}
		if f := p.sender.peers[2].streams[0].inflight; len(f.count) != 0 || len(f.waiting) != 0 {
			t.Errorf("in flight: %v, waiting: %v", f.count, f.waiting)
		}
	})
}

// TestTenantsTakeTurnsOnAStream checks that other tenants' shares are interleaved with one tenant's
// long queue, and that each tenant's shares stay in order.
func TestTenantsTakeTurnsOnAStream(t *testing.T) {
	s := newStream(&peer{tenantBytes: map[string]int64{}}, &Sender{})
	for i, tenant := range []string{"storm", "storm", "storm", "storm", "b", "storm", "c", "b", "storm"} {
		s.enqueue(pending(&peerpb.Share{Tenant: tenant, Series: uint32(i)}, nil, pool.Get(1)))
	}
	var order []string
	for {
		out, ok := s.next()
		if !ok {
			break
		}
		order = append(order, fmt.Sprint(out.share.Tenant, out.share.Series))
		out.buf.Release()
	}
	if got, want := strings.Join(order, " "), "storm0 b4 storm1 c6 storm2 b7 storm3 storm5 storm8"; got != want {
		t.Errorf("sent %s, want %s", got, want)
	}
}

// TestWriteMayExceedAPeersLimit checks that the shares of an oversized write wait for capacity and
// are all sent.
func TestWriteMayExceedAPeersLimit(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) { c.MaxBytes = 1 << 16 })
		answers := make(chan Answer, 20)
		for range cap(answers) {
			p.send("team-a", 500, func(a Answer) { answers <- a })
		}
		for range cap(answers) {
			if a := <-answers; !a.stored() {
				t.Fatal(a)
			}
		}
		testkit.Within(t, beforeMaxAge, "nothing is queued", func() bool { return p.sender.peers[2].load() == 0 })
	})
}

// When a write completes, its shares that fit within the peer's limit stay queued, because the peer
// may only be slow, and its other shares fail. Eventually each share gets exactly one result.
func TestSharesOfAHangingPeerAreBoundedAndFail(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const limit, shares = 40 << 10, 20
		p := newPair(t, func(c *Config) { c.MaxBytes = limit })
		hung := make(chan struct{})
		defer close(hung)
		p.store = func(in *Received) *peerpb.ShareResult { <-hung; return &peerpb.ShareResult{Id: in.Id} }
		var failed atomic.Int64
		frames := framesOf(t, 100)
		for range shares {
			buf := bufferOf(frames)
			p.sender.Send(Request{Store: 2, Node: "n2", Share: &peerpb.Share{Tenant: "team-a"}, Frames: buf.B, Buffer: buf, Done: func(a Answer) {
				if a.Err == nil || !slices.Equal(a.Frames(), frames) {
					t.Errorf("answered %v, with %d bytes of frames", a, len(a.Frames()))
				}
				failed.Add(1)
			}})()
		}
		peer := p.sender.peers[2]
		synctest.Wait()
		if n, got := peer.load(), failed.Load(); n == 0 || n > limit || got == 0 || got != shares-n/int64(len(frames)) {
			t.Errorf("%d bytes are queued for a peer that hangs, %d shares failed", n, got)
		}
		time.Sleep(2 * time.Minute)
		if n, got := peer.load(), failed.Load(); n != 0 || got != shares {
			t.Errorf("later %d bytes are queued, and %d shares failed, want %d", n, got, shares)
		}
	})
}

func TestPeersShareTheTotal(t *testing.T) {
	s := &Sender{cfg: Config{MaxBytes: 8 << 20, TotalBytes: 64 << 20}}
	for _, c := range []struct{ peers, want int64 }{{0, 8 << 20}, {16, 4 << 20}, {1000, minPeerBytes}} {
		s.count.Store(c.peers)
		if got := s.peerLimit(); got != c.want {
			t.Errorf("%d peers: %d bytes for each, want %d", c.peers, got, c.want)
		}
	}
	s.cfg.TotalBytes = 0
	if s.peerLimit() != 8<<20 {
		t.Errorf("without a total: %d bytes for each peer, want 8 MiB", s.peerLimit())
	}
}
