package rate

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// leaseBed is a test fixture of nodes that lease rate limit tokens from one pool, with a clock that
// the test controls.
type leaseBed struct {
	t        *testing.T
	clock    *writetest.Clock
	pool     Pool
	nodes    []*Limiter
	tenant   view.Tenant
	accepted map[int64]int // accepted samples, by Unix second
	refused  int
}

func newLeaseBed(t *testing.T, nodes int, l limits.Values) *leaseBed {
	b := &leaseBed{t: t, clock: writetest.NewClock(), tenant: view.Tenant{Incarnation: 7, Limits: l}, accepted: map[int64]int{}}
	for k := range nodes {
		i := New(b.clock.Now, func() { b.beat(k) })
		b.nodes = append(b.nodes, i)
		b.beat(k)
	}
	return b
}

// beat sends a node's heartbeat.
func (b *leaseBed) beat(k int) {
	now := b.clock.Now()
	asked := b.nodes[k].TokenRequests()
	b.nodes[k].SetLeases(asked, b.pool.Lease(fmt.Sprint(k), asked, now), now)
}

// send sends samples through node k. The parameter each is the number of samples per request.
func (b *leaseBed) send(k, samples, each int) {
	r := b.nodes[k]
	for ; samples > 0; samples -= each {
		n := min(samples, each)
		if r.Admit("a", b.tenant) != nil || r.Charge(b.t.Context(), "a", b.tenant, n) != nil {
			b.refused += n
			continue
		}
		b.accepted[b.clock.Now().Unix()] += n
	}
}

// run advances the clock second by second. Each node sends one heartbeat per second.
func (b *leaseBed) run(seconds int, each func(second int)) {
	for second := range seconds {
		each(second)
		next := b.clock.Now().Add(time.Second)
		for k := range b.nodes {
			b.clock.Advance(time.Second / time.Duration(len(b.nodes)+1))
			b.beat(k)
		}
		b.clock.Advance(next.Sub(b.clock.Now()))
	}
}

// most returns the highest number of samples accepted in any minute, and the total
// accepted.
func (b *leaseBed) most() (most, all int) {
	for from, n := range b.accepted {
		all += n
		sum := 0
		for s := from; s < from+60; s++ {
			sum += b.accepted[s]
		}
		most = max(most, sum)
	}
	return most, all
}

// Senders that write in bursts but stay within the limit are never refused, on any number of nodes.
func TestTenantMayUseItsWholeLimitThroughAnyNode(t *testing.T) {
	testkit.Long(t)
	const limit, each = 1000, 500
	for _, nodes := range []int{1, 3, 5} {
		for _, period := range []int{1, 15, 30, 60} {
			for name, send := range map[string]func(b *leaseBed, round, samples int){
				"one node":                   func(b *leaseBed, _, samples int) { b.send(1%nodes, samples, each) },
				"node by node":               func(b *leaseBed, round, samples int) { b.send(round%nodes, samples, each) },
				"another node after a while": func(b *leaseBed, round, samples int) { b.send(round*period/130%nodes, samples, each) },
				"all nodes": func(b *leaseBed, _, samples int) {
					for range samples / each { // interleave the requests to the different nodes
						for k := range nodes {
							b.send(k, each/nodes, each)
						}
					}
				},
			} {
				t.Run(fmt.Sprintf("%d nodes/%ds/%s", nodes, period, name), func(t *testing.T) {
					b := newLeaseBed(t, nodes, limits.Values{SamplesPerSecond: limit})
					b.run(600, func(second int) {
						if second%period == 0 {
							send(b, second/period, limit*period)
						}
					})
					_, all := b.most()
					if b.refused > 0 {
						t.Errorf("%d samples refused of %d", b.refused, all+b.refused)
					}
				})
			}
		}
	}
}

// A sender that switches nodes during a burst loses at most the tokens that the first node leased
// in advance, which is two seconds' worth of the limit.
func TestBurstContinuesThroughAnotherNode(t *testing.T) {
	const limit, each = 100, 300
	b := newLeaseBed(t, 5, limits.Values{SamplesPerSecond: limit})
	b.run(5, func(int) { b.send(1, each, each) })
	b.send(2, (60+5-leaseAhead)*limit-5*each, each)
	if b.refused > 0 {
		t.Errorf("%d samples refused, and the tenant was never over its limit", b.refused)
	}
}

// The sender is idle at first, then sends ten times its limit through all nodes.
func TestTokensOfAnyMinuteAreBounded(t *testing.T) {
	testkit.Long(t)
	const limit, seconds = 1000, 300
	for _, nodes := range []int{1, 3, 5} {
		for _, each := range []int{50, 500, 2000} {
			t.Run(fmt.Sprintf("%d nodes/%d samples a request", nodes, each), func(t *testing.T) {
				b := newLeaseBed(t, nodes, limits.Values{SamplesPerSecond: limit})
				b.run(seconds, func(second int) {
					if second >= 100 && second < 120 {
						return // the sender is still idle
					}
					for range 10 * limit / each {
						for k := range nodes {
							b.send(k, each, each)
						}
					}
				})
				most, all := b.most()
				if most > 2*60*limit+each {
					t.Errorf("%d samples in a minute, want at most %d and a request", most, 2*60*limit)
				}
				if want := seconds*limit + 60*limit; all < want*98/100 || all > want+each {
					t.Errorf("%d samples in all, want %d", all, want)
				}
			})
		}
	}
}

func TestBurstAppliesToTheWholeCluster(t *testing.T) {
	b := newLeaseBed(t, 5, limits.Values{SamplesPerSecond: 100, BurstSamples: 1000})
	for range 100 {
		for k := range b.nodes {
			b.send(k, 50, 50)
		}
	}
	if _, all := b.most(); all != 1000 {
		t.Fatalf("%d samples at once, want 1000", all)
	}
}

// A few heartbeats must suffice to lease tokens for many concurrent requests, which together get
// all available tokens.
func TestConcurrentRequestsShareATokenRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bell := make(chan struct{}, 1)
		var pool Pool
		i := New(time.Now, func() {
			select {
			case bell <- struct{}{}:
			default:
			}
		})
		i.SetLeases(nil, nil, time.Now())
		beats := 0
		var heart sync.WaitGroup
		heart.Go(func() {
			for range bell {
				asked, at := i.TokenRequests(), time.Now()
				time.Sleep(10 * time.Millisecond) // more requests arrive during the heartbeat's round trip to the leader
				i.SetLeases(asked, pool.Lease("n1", asked, at), at)
				beats++
			}
		})
		tenant := view.Tenant{Incarnation: 7, Limits: limits.Values{SamplesPerSecond: 10, BurstSamples: 2500}}
		var accepted atomic.Int64
		var work sync.WaitGroup
		for range 100 {
			work.Go(func() {
				if i.Charge(t.Context(), "a", tenant, 100) == nil {
					accepted.Add(100)
				}
			})
		}
		work.Wait()
		close(bell)
		heart.Wait()
		if got := accepted.Load(); got != 2500 && got != 2600 { // a few tokens accrue while the requests wait
			t.Errorf("%d samples, want 2500, or a request more", got)
		}
		if beats > 40 {
			t.Errorf("%d heartbeats for 100 requests", beats)
		}
	})
}

// If the leader does not respond, the request is accepted, because losing samples is worse than
// exceeding a limit.
func TestRequestIsAcceptedWithoutAnAnswerOfTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := New(time.Now, func() {})
		i.SetLeases(nil, nil, time.Now())
		tenant := view.Tenant{Incarnation: 7, Limits: limits.Values{SamplesPerSecond: 10}}
		for _, want := range []time.Duration{leaseWait, 0} { // the second request does not wait for the leader again
			began := time.Now()
			if err := i.Charge(t.Context(), "a", tenant, 100); err != nil || time.Since(began) != want {
				t.Errorf("%v after %v, want none after %v", err, time.Since(began), want)
			}
		}
	})
}

// Many tenants each write occasionally, so each request waits for a heartbeat to lease tokens. A
// heartbeat's cost grows with the number of tenants that it reports, so one heartbeat must serve
// many requests.
func TestTenantsShareAHeartbeat(t *testing.T) {
	const tenants = 2000
	synctest.Test(t, func(t *testing.T) {
		bell := make(chan struct{}, 1)
		var pool Pool
		i := New(time.Now, func() {
			select {
			case bell <- struct{}{}:
			default:
			}
		})
		i.SetLeases(nil, nil, time.Now())
		told := 0
		ctx, cancel := context.WithCancel(t.Context())
		var heart sync.WaitGroup
		heart.Go(func() {
			for {
				select {
				case <-bell:
				case <-ctx.Done():
					return
				}
				asked, at := i.TokenRequests(), time.Now()
				told += len(asked)
				i.SetLeases(asked, pool.Lease("n1", asked, at), at)
			}
		})
		began := time.Now()
		var work sync.WaitGroup
		for k := range tenants {
			work.Go(func() {
				came := time.Now()
				if err := i.Charge(t.Context(), fmt.Sprint(k), view.Tenant{Incarnation: uint64(k + 1), Limits: limits.Values{SamplesPerSecond: 10}}, 100); err != nil {
					t.Error(err)
				}
				if waited := time.Since(came); waited > 100*time.Millisecond {
					t.Errorf("a request waited %v", waited)
				}
			})
			time.Sleep(time.Millisecond)
		}
		work.Wait()
		cancel()
		heart.Wait()
		if most := int(60_000 * time.Since(began).Seconds()); told > most {
			t.Errorf("heartbeats told of %d tenants, want at most %d", told, most)
		}
	})
}
