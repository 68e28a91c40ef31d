package ingest

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// judgeOne returns a function that makes a node's storage report outcome o for one of the series.
func judgeOne(o peerpb.Outcome) func(*node) {
	return func(n *node) {
		n.storage.set(func(s *promStorage) {
			s.judge = func(ls labels.Labels) peerpb.Outcome {
				if ls.Get("instance") == "host-0007" {
					return o
				}
				return peerpb.Outcome_STORED
			}
		})
	}
}

// hang makes a node's storage block for longer than any timeout.
func hang(n *node) {
	n.storage.set(func(s *promStorage) {
		s.gate = func(string) error { time.Sleep(30 * time.Second); return errors.New("hung") }
	})
}

// slow makes a node's storage slower than the other replicas, which form the quorum.
func slow(n *node) {
	n.storage.set(func(s *promStorage) { s.gate = func(string) error { time.Sleep(4 * time.Second); return nil } })
}

// refuse makes a storage fail.
func refuse(n *node) {
	n.storage.set(func(s *promStorage) { s.gate = func(string) error { return errors.New("replaying") } })
}

// lag gives all nodes except n a newer cluster state, so that n is behind the revision that their
// shares require.
func lag(n *node) {
	for _, other := range n.bed.nodes {
		if other != n {
			other.ing.SetView(n.bed.view(other, 20, n.bed.table(), map[string]view.Tenant{tenantID: {Incarnation: 1, Ring: 1, Routed: 20, FutureWindow: 10 * time.Minute}}))
		}
	}
}

func nothing(*node) {}

// TestEveryShareThatAStoreMayLackIsNoted checks, for every way in which sending a share to one replica
// can succeed or fail, whether the share is recorded for repair. The other two replicas form the
// quorum.
func TestEveryShareThatAStoreMayLackIsNoted(t *testing.T) {
	testkit.Long(t)
	for name, c := range map[string]struct {
		store         ring.Store // the store whose share is affected
		before, after func(*node)
		noted         bool
	}{
		"stored":                    {3, nothing, nothing, false},
		"slow":                      {3, slow, nothing, false},
		"down":                      {3, (*node).Kill, nothing, true},
		"closes while sent":         {3, hang, func(n *node) { go n.Kill() }, true},
		"hangs":                     {3, hang, nothing, true},
		"unavailable":               {3, refuse, nothing, true},
		"behind":                    {3, lag, nothing, true},
		"one sample failed":         {3, judgeOne(peerpb.Outcome_FAILED), nothing, true},
		"one sample is a hole":      {3, judgeOne(peerpb.Outcome_HOLE), nothing, true},
		"one has another value":     {3, judgeOne(peerpb.Outcome_CONFLICT), nothing, false},
		"one has bad labels":        {3, judgeOne(peerpb.Outcome_BAD_LABELS), nothing, false},
		"one is a bad histogram":    {3, judgeOne(peerpb.Outcome_BAD_HISTOGRAM), nothing, false},
		"one is over the limit":     {3, judgeOne(peerpb.Outcome_SERIES_LIMIT), nothing, false},
		"one is stale":              {3, judgeOne(peerpb.Outcome_STALE_SERIES), nothing, false},
		"answers what nobody knows": {3, judgeOne(99), nothing, true},
		"own store is unavailable":  {1, refuse, nothing, true},
		"own store hangs":           {1, hang, nothing, true},
		"own store lacks one":       {1, judgeOne(peerpb.Outcome_FAILED), nothing, true},
		"own store has another":     {1, judgeOne(peerpb.Outcome_CONFLICT), nothing, false},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, 3, func(c *Config) { c.PeerAge = 10 * time.Second })
				b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
				n, at := b.nodes[c.store-1], now()
				c.before(n)
				b.nodes[0].mustPost(writetest.Samples(100, at, 1), http.StatusNoContent)
				c.after(n)
				time.Sleep(45 * time.Second)
				missed := b.nodes[0].ing.cfg.Missed
				want := ""
				if c.noted {
					want = fmt.Sprint(at / 60_000)
				}
				if got := writetest.Minutes(missed.Answer(c.store, 0)); got != want {
					t.Errorf("noted minutes %q, want %q", got, want)
				}
				if got := missed.Stores(); c.noted && len(got) != 1 || !c.noted && len(got) != 0 {
					t.Errorf("noted for stores %v", got)
				}
			})
		})
	}
}

// If a replica refuses samples that other replicas may have stored, it must record them for repair.
func TestAReplicaRemembersWhatOthersMayJudgeDifferently(t *testing.T) {
	testkit.Long(t)
	routedLater := func(n *node) {
		n.ing.SetView(n.bed.view(n, 20, n.bed.table(), map[string]view.Tenant{tenantID: {Incarnation: 1, Ring: 1, Routed: 20, FutureWindow: 10 * time.Minute}}))
	}
	for name, c := range map[string]struct {
		before     func(*node)
		remembered bool
	}{
		"stored":                {nothing, false},
		"one has another value": {judgeOne(peerpb.Outcome_CONFLICT), true},
		"one is over the limit": {judgeOne(peerpb.Outcome_SERIES_LIMIT), true},
		"one is stale":          {judgeOne(peerpb.Outcome_STALE_SERIES), true},
		"the share is stale":    {routedLater, true},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				heard := make(chan string, 10)
				b := newBed(t, 3, func(c *Config) {
					c.PreviousViewWait = -1
					c.Refused = func(tenant string, minutes []int64) { heard <- fmt.Sprint(tenant, minutes) }
				})
				b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
				c.before(b.nodes[2])
				at := now()
				b.nodes[0].mustPost(writetest.Samples(100, at, 1), http.StatusNoContent)
				synctest.Wait()
				heard <- "nothing"
				want := "nothing"
				if c.remembered {
					want = fmt.Sprint(tenantID, []int64{at / 60_000})
				}
				if got := <-heard; got != want {
					t.Errorf("remembered %s, want %s", got, want)
				}
			})
		})
	}
}

// Shares for a blocked store fail as soon as too many are queued. Writes continue on the other
// replicas.
func TestSharesOverALimitAreNoted(t *testing.T) {
	testkit.Long(t)
	for _, store := range []ring.Store{1, 3} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newBed(t, 3, func(c *Config) { c.PeerBytes, c.PeerAge = 20_000, 10*time.Second })
			b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
			hang(b.nodes[store-1])
			at := now()
			for i := range int64(20) {
				b.nodes[0].mustPost(writetest.Samples(50, at-i*60_000/2, 1), http.StatusNoContent)
			}
			synctest.Wait()
			if got := b.nodes[0].ing.cfg.Missed.Stores(); store == 3 && got[3] < 5 {
				t.Errorf("noted while store %d hangs: %v", store, got)
			}
			time.Sleep(45 * time.Second)
			if got := b.nodes[0].ing.cfg.Missed.Stores(); len(got) != 1 || got[store] < 10 {
				t.Errorf("noted in the end: %v, want all minutes of store %d", got, store)
			}
		})
	}
}

// A lagging replica waits for the revision that a share needs. The share is recorded as missed only
// if that revision does not arrive in time.
func TestShareThatWaitsForAChangeIsNotedOnlyIfItIsNotStored(t *testing.T) {
	for _, arrives := range []bool{true, false} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newBed(t, 3, func(c *Config) { c.QuorumTimeout = 10 * time.Second })
			b.show(10, writetest.Table(t, 64, 3, 3, 3, 5))
			lag(b.nodes[2])
			var late sync.WaitGroup
			want, status := 1, http.StatusServiceUnavailable
			if arrives {
				want, status = 0, http.StatusNoContent
				late.Go(func() {
					time.Sleep(3 * replicaWaits)
					v := *b.nodes[0].ing.fence.Latest()
					v.Self = 3
					b.nodes[2].ing.SetView(&v)
				})
			}
			b.nodes[0].mustPost(writetest.Samples(100, now(), 1), status)
			late.Wait()
			time.Sleep(time.Minute)
			if got := b.nodes[0].ing.cfg.Missed.Stores(); got[3] != want || len(got) != want {
				t.Errorf("arrives: %v, noted: %v", arrives, got)
			}
			if got := b.nodes[0].metric(`muster_ingest_peer_missed_samples_total{outcome="dropped"}`); got != float64(100*want) {
				t.Errorf("%v samples are counted as dropped, want %d", got, 100*want)
			}
		})
	}
}
