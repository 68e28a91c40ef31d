package ingest

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// One replica accepts a new series, another is at its series limit, and the third does not respond.
func TestLimitConflictIsResolvedWhileTheThirdReplicaIsDown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		full, away := b.nodes[1], b.nodes[2]
		full.storage.set(func(s *promStorage) { s.judge = refuseAbove(5) })
		away.Kill()
		n := b.nodes[0]
		n.mustPost(writetest.Samples(8, now(), 1), 204)
		for _, nd := range b.nodes[:2] {
			if got := nd.storage.count(tenantID); got != 8 {
				t.Errorf("%s has %d samples, want 8", nd.name, got)
			}
		}
		// If no replica has stored a new series, the series limit still applies on all of them.
		n.storage.set(func(s *promStorage) { s.judge = refuseAbove(0) })
		full.storage.set(func(s *promStorage) { s.judge = refuseAbove(0) })
		n.mustPost(writetest.Samples(8, now()+1, 1), 400)
		if got := full.storage.count(tenantID); got != 8 {
			t.Errorf("%d samples, want 8", got)
		}
	})
}

// One replica keeps refusing a series at its series limit, another has stored it, and the third is
// down. A retry would get the same responses until the third replica returns, and would block the
// sender's queue.
func TestUnresolvedLimitConflictIsRefusedForGood(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[1].storage.set(func(s *promStorage) {
			s.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_SERIES_LIMIT }
			s.strict = true
		})
		b.nodes[2].Kill()
		n := b.nodes[0]
		text := n.mustPost(writetest.Samples(8, now(), 1), 400)
		require.Contains(t, text, "active_series")
		synctest.Wait()
		n.storage.mu.Lock()
		defer n.storage.mu.Unlock()
		if n.storage.shares != 2 {
			t.Errorf("its own storage was asked %d times, want twice", n.storage.shares)
		}
	})
}

// An acknowledged series must stay in each replica's count of active series while one replica is down.
// Otherwise a replica would treat the series as new and refuse it at the series limit, even after the
// stopped replica is back.
func TestAnAcknowledgedSeriesStaysCountedWhileAReplicaIsDown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[1].storage.set(func(s *promStorage) { s.judge, s.strict = refuseAbove(0), true })
		n := b.nodes[0]
		n.mustPost(writetest.Samples(8, now(), 1), 204)
		synctest.Wait()
		b.nodes[2].Kill()
		n.post(writetest.Samples(8, now()+1, 1))
		synctest.Wait()
		n.storage.set(func(s *promStorage) { require.Zero(t, s.uncounted) })
	})
}

func TestOneReplicaAtItsLimitIsNoVerdict(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[0].storage.set(func(s *promStorage) { s.judge = refuseAbove(0) })
		b.nodes[1].Kill()
		b.nodes[2].Kill()
		b.nodes[0].mustPost(writetest.Samples(8, now(), 1), 503)
	})
}

// The only replica that stored the series may respond after the series has been refused.
func TestSeriesStoredByOneReplicaOnlyIsUncounted(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		full := func(n *node) { n.storage.set(func(s *promStorage) { s.judge = refuseAbove(5) }) }
		full(b.nodes[0])
		full(b.nodes[1])
		text := b.nodes[0].mustPost(writetest.Samples(8, now(), 1), 400)
		if !strings.Contains(text, "3 of 8 samples refused for good, 5 stored") {
			t.Fatal(text)
		}
		for _, n := range b.nodes {
			testkit.Until(t, n.name+" hears of the three series", func() bool {
				n.storage.mu.Lock()
				defer n.storage.mu.Unlock()
				return n.storage.uncounted == 3
			})
		}
		full(b.nodes[2]) // all replicas now refuse the series, so none has to remove it from its series count
		b.nodes[0].mustPost(writetest.Samples(8, now()+1, 1), 400)
		for _, n := range b.nodes {
			n.storage.mu.Lock()
			if n.storage.uncounted != 3 {
				t.Errorf("%s has heard of %d series", n.name, n.storage.uncounted)
			}
			n.storage.mu.Unlock()
		}
	})
}
