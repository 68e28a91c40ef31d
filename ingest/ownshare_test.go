package ingest

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// warmUp lets the first node hear the others, so that it stores its own shares without waiting for them.
func (b *bed) warmUp() {
	b.nodes[0].post(writetest.Samples(1, now(), 1))
	time.Sleep(time.Second)
}

// n3 has lost its slots while it was away. Its copy would be one more vote than the new replicas have.
func TestAReturningNodeStoresNothingInSlotsThatItHasLost(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, nil)
		before, n3 := writetest.Table(t, 64, 3, 3, 2, 5), b.nodes[2]
		b.show(10, before)
		n3.mustPost(writetest.Samples(100, now(), 1), http.StatusNoContent)
		time.Sleep(30 * time.Minute)
		after := grown(t, before)
		for _, n := range []*node{b.nodes[0], b.nodes[1], b.nodes[3]} {
			n.ing.SetView(b.view(n, 20, after, nil))
		}
		time.AfterFunc(late, func() { n3.ing.SetView(b.view(n3, 20, after, nil)) })
		n3.mustPost(writetest.Samples(100, now(), 2), http.StatusNoContent)
		synctest.Wait()
		require.Equal(t, 100, n3.storage.count(tenantID))
		require.Equal(t, 100, b.nodes[3].storage.count(tenantID))
	})
}

func TestANodeThatIsCutOffStoresNothingAndRefusesAtOnce(t *testing.T) {
	for _, replicas := range []int{2, 3} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newBed(t, replicas, nil)
			b.show(10, writetest.Table(t, 64, replicas, replicas, 2, 5))
			for _, n := range b.nodes[1:] {
				n.Kill()
			}
			text := b.nodes[0].mustPost(writetest.Samples(100, now(), 1), http.StatusServiceUnavailable)
			require.NotContains(t, text, "no quorum within")
			require.Zero(t, b.nodes[0].storage.count(tenantID))
		})
	}
}

// The others are ahead for a reason that moves no slot, or are down as far as the quorum allows.
func TestARareSendersNodeStoresItsOwnCopy(t *testing.T) {
	for _, c := range []struct{ nodes, quorum, down int }{{3, 2, 0}, {3, 2, 1}, {5, 2, 1}, {3, 3, 0}, {3, 1, 2}} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newBed(t, c.nodes, nil)
			table := writetest.Table(t, 64, c.nodes, 3, c.quorum, 5)
			b.show(10, table)
			for _, n := range b.nodes[1:] {
				n.ing.SetView(b.view(n, 20, table, nil))
			}
			for _, n := range b.nodes[1 : 1+c.down] {
				n.Kill()
			}
			req, own := writetest.Samples(100, now(), 1), 0
			frames, _ := writetest.Frames(t, req)
			for _, slot := range slotsOf(t, table, frames) {
				if table.Slot(slot).Replicas.Has(b.nodes[0].store) {
					own++
				}
			}
			b.nodes[0].mustPost(req, http.StatusNoContent)
			synctest.Wait()
			require.Equal(t, own, b.nodes[0].storage.count(tenantID), c)
		})
	}
}

// The others store the samples after the sender has gone.
func TestANodeRepairsTheCopyThatItHasHeldBack(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		hung := make(chan struct{})
		for _, n := range b.nodes {
			n.storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		b.nodes[0].post(writetest.Samples(10, now(), 1), func(r *http.Request) { *r = *r.WithContext(ctx) })
		close(hung)
		synctest.Wait()
		require.Equal(t, 20, b.total())
		require.Contains(t, b.nodes[0].ing.cfg.Missed.Stores(), b.nodes[0].store)
	})
}

// After one response, the node's own copy no longer waits for the others.
func TestANodeThatHasJustHeardAPeerStoresItsOwnCopyFirst(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[0].mustPost(writetest.Samples(100, now(), 1), http.StatusNoContent)
		time.Sleep(time.Second)
		for _, n := range b.nodes[1:] {
			n.Kill()
		}
		b.nodes[0].mustPost(writetest.Samples(100, now(), 2), http.StatusServiceUnavailable)
		synctest.Wait()
		require.Equal(t, 200, b.nodes[0].storage.count(tenantID))
	})
}
