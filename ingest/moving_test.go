package ingest

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAcknowledgedSamplesHaveAQuorumWhileSlotsMove moves slots during writes. At random, nodes see
// the moves late, keep routing with the previous slot table, and respond late. A quorum must have
// every acknowledged sample, and series whose slots have not moved must never be refused for
// outdated routing.
func TestAcknowledgedSamplesHaveAQuorumWhileSlotsMove(t *testing.T) {
	testkit.Long(t)
	for _, c := range []struct {
		rf, quorum int
		keep       time.Duration
	}{{2, 1, -1}, {3, 1, -1}, {3, 2, -1}, {3, 3, -1}, {2, 1, 5}, {3, 2, 5}, {3, 2, 20}, {3, 3, 10}} {
		t.Run(fmt.Sprintf("%d of %d, held for %d ms", c.quorum, c.rf, c.keep), func(t *testing.T) {
			t.Parallel()
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, 5, func(cfg *Config) { cfg.PreviousViewWait = c.keep * time.Millisecond })
				m := &moving{b: b, table: writetest.Table(t, 64, 5, c.rf, c.quorum, 5), quorum: c.quorum}
				b.show(10, m.table)
				for _, n := range b.nodes {
					n.storage.set(func(s *promStorage) { s.gate = lateNowAndThen })
				}
				m.run()
				m.count()
				m.fences(c.keep < 0)
			})
		})
	}
}

// lateNowAndThen delays a random quarter of the appends.
func lateNowAndThen(string) error {
	if rand.IntN(4) == 0 {
		<-time.After(rand.N(300 * time.Millisecond))
	}
	return nil
}

// moving is the state of a test that runs writes and slot moves concurrently.
type moving struct {
	b      *bed
	table  *ring.Table
	quorum int

	clock atomic.Int64
	mu    sync.Mutex
	acked []int64 // timestamps of the acknowledged requests
}

const movingSeries = 40

func (m *moving) run() {
	m.clock.Store(now())
	var writers sync.WaitGroup
	done := make(chan struct{})
	for _, n := range m.b.nodes {
		for range 2 {
			writers.Go(func() { m.write(n, done) })
		}
	}
	for round := range 30 {
		m.move(uint64(20 + round))
		for _, k := range rand.Perm(len(m.b.nodes)) {
			n, table := m.b.nodes[k], m.table
			if rand.IntN(2) == 0 {
				<-time.After(rand.N(20 * time.Millisecond))
			}
			n.ing.SetView(m.b.view(n, uint64(20+round), table, nil))
		}
	}
	close(done)
	writers.Wait()
}

func (m *moving) write(n *node, done chan struct{}) {
	for {
		select {
		case <-done:
			return
		default:
		}
		at := m.clock.Add(1)
		if n.post(writetest.Samples(movingSeries, at, 1)).Code == http.StatusNoContent {
			m.mu.Lock()
			m.acked = append(m.acked, at)
			m.mu.Unlock()
		}
		<-time.After(20 * time.Millisecond) // pauses the writer so that slots can move in between
	}
}

// move moves one replica of about every fourth slot to another store.
func (m *moving) move(rev uint64) {
	var steps []ring.Step
	for s := range m.table.Slots() {
		slot := m.table.At(s)
		gone, come := slot.Replicas.At(rand.IntN(slot.Replicas.Len())), ring.Store(rand.IntN(len(m.b.nodes))+1)
		if rand.IntN(4) == 0 && !slot.Replicas.Has(come) {
			steps = append(steps, ring.Step{Slot: s, Replicas: slot.Replicas.Replace(gone, come), Quorum: m.quorum, Base: slot.Changed})
		}
	}
	next, err := m.table.Apply(steps, rev, int64(rev))
	if err != nil {
		m.b.t.Error(err)
		return
	}
	m.table = next
}

// count checks that a quorum has every sample of every acknowledged request.
func (m *moving) count() {
	held := map[string]map[int64]int{}
	for _, n := range m.b.nodes {
		for series, points := range n.storage.content(tenantID) {
			if held[series] == nil {
				held[series] = map[int64]int{}
			}
			for at := range points {
				held[series][at]++
			}
		}
	}
	if len(m.acked) == 0 || len(held) != movingSeries {
		m.b.t.Fatalf("%d requests acknowledged, %d series held", len(m.acked), len(held))
	}
	missing := 0
	for _, at := range m.acked {
		for _, points := range held {
			if points[at] < m.quorum {
				missing++
			}
		}
	}
	if missing > 0 {
		m.b.t.Errorf("%d samples of %d acknowledged requests are on fewer than %d nodes", missing, len(m.acked), m.quorum)
	}
}

// fences checks how many series the replicas refused because they were routed with an outdated slot
// table. A series whose slot has not moved must never be refused. If the `met` argument is true, as
// when nodes switch to a new table immediately, some series must have been refused.
func (m *moving) fences(met bool) {
	stale := 0.0
	for _, n := range m.b.nodes {
		stale += n.metric("muster_ingest_stale_series_total{}")
		if strange := n.metric("muster_ingest_stale_unmoved_series_total{}"); strange != 0 {
			m.b.t.Errorf("%s: %v series are refused whose slots had not moved", n.name, strange)
		}
	}
	if met && stale == 0 {
		m.b.t.Error("no fence was met")
	}
}
