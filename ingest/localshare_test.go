package ingest

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// hung is a storage whose appends block until the test ends them.
type hung struct {
	replica.Storage
	waiting atomic.Int64
	end     chan struct{}
}

func (h *hung) Append(ctx context.Context, _ string, _ uint64, _ *wire.Reader, _, _ bool, _ []peerpb.Outcome) (uint64, int, error) {
	h.waiting.Add(1)
	defer h.waiting.Add(-1)
	select {
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	case <-h.end:
		return 0, 0, peer.ErrClosed
	}
}

// The other replicas form the quorum of each write, and the shares for the blocked local storage
// must not accumulate without limit.
func TestBacklogOfLocalStorageIsBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.PeerBytes = 20_000 })
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		n := b.nodes[0]
		h := &hung{end: make(chan struct{})}
		n.stored.Storage = h
		t.Cleanup(func() { close(h.end) })
		at := now()
		for i := range int64(20) {
			n.mustPost(writetest.Samples(50, at+i, 1), http.StatusNoContent)
		}
		// Only a few shares fit: each is about 4,000 bytes, and the queue for the local storage is limited to
		// twice Config.PeerBytes.
		synctest.Wait()
		if waiting := h.waiting.Load(); waiting == 0 || waiting > 5 {
			t.Errorf("%d shares wait, want a few", waiting)
		}
	})
}

func TestCloseDoesNotWaitForHangingStorage(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.CloseWait, c.PeerAge = 50*time.Millisecond, time.Hour })
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		n := b.nodes[0]
		h := &hung{end: make(chan struct{})}
		n.stored.Storage = h
		n.mustPost(writetest.Samples(50, now(), 1), http.StatusNoContent)
		testkit.Until(t, "it waits", func() bool { return h.waiting.Load() == 1 })
		closed := make(chan struct{})
		go func() { n.ing.Close(); close(closed) }()
		select {
		case <-closed:
		case <-time.After(20 * time.Second):
			t.Error("Close still waits")
		}
		close(h.end)
		<-closed
	})
}
