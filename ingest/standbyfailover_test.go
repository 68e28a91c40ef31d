package ingest

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func (p *pairBed) setFailover(d time.Duration) {
	p.change(func() {
		options := *p.tenant.HA
		options.Failover = d
		p.tenant.HA = &options
	})
}

// forgetCoverage clears the replicas' in-memory record of which sender's samples they have stored,
// as a restart does.
func (p *pairBed) forgetCoverage() {
	off := p.tenant
	off.HA = nil
	for _, n := range p.nodes {
		v := *n.ing.fence.Latest()
		v.Tenant = func(string) (view.Tenant, bool) { return off, true }
		n.ing.replica.Sweep(&v, time.Now())
	}
}

// In this HA pair, the preferred sender scrapes each target 8 s after the standby sender does.
func TestALongFailoverHoldsNoHealthyStandbyBack(t *testing.T) {
	for _, d := range []time.Duration{15 * time.Minute, time.Hour} {
		t.Run(d.String(), func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				p.setFailover(d)
				a, b := p.scrapers("up")
				p.play(d+15*time.Minute, a, b)
				b.lag = 0
				p.play(30*time.Minute, a, b)
				require.Less(t, b.lag, 2*time.Minute)
			})
		})
	}
}

// An HA standby that is still sending a backlog must not become the preferred sender while the
// current preferred sender keeps sending.
func TestALongFailoverChoosesNoStandbyWithABacklog(t *testing.T) {
	for _, d := range []time.Duration{failover, 4 * time.Minute, 10 * time.Minute} {
		t.Run(d.String(), func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				p.setFailover(d)
				a, b := p.scrapers("up")
				p.play(time.Minute, a, b)
				b.cutOff = true
				p.play(100*time.Minute, a, b)
				p.forgetCoverage()
				p.play(time.Minute, a, b)
				b.cutOff, b.perSecond = false, 1
				p.play(20*time.Minute, a, b)
				g, _ := p.group()
				require.Equal(t, "a", g.Preferred, "a has missed nothing, and has waited for %v since: %v", a.lag, g)
			})
		})
	}
}

// Both Prometheus pods of an HA pair are replaced by pods with new names and scrape targets. Each
// case sets the delay, in seconds, with which the new pods' samples arrive.
func TestLateSamplesKeepNoDeadSenderPreferred(t *testing.T) {
	for _, c := range []struct {
		failover time.Duration
		takes    int64
	}{{time.Second, 11}, {5 * time.Second, 55}, {failover, 310}} {
		t.Run(c.failover.String(), func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				p.setFailover(c.failover)
				p.nodes[0].mustPost(from("a", now(), "before"), http.StatusNoContent)
				sendFor(1800,
					queueOf(p.nodes[0], scraped("c", "up", 15, -c.takes, 1800, c.takes)),
					queueOf(p.nodes[1], scraped("d", "up", 15, 7-c.takes, 1800, c.takes)))
				g, _ := p.group()
				require.NotEqual(t, "a", g.Preferred, "up has %d samples for 120 scrapes", len(p.times("up")))
			})
		})
	}
}

// Each remote write shard of an HA standby has its own series, and both senders of the pair fail
// occasionally. The standby may lag by the length of its outages, and must catch up afterwards.
func TestAStandbyCatchesUpWhateverItsPace(t *testing.T) {
	testkit.Long(t)
	for seed := range uint64(testkit.Cases(3, 12)) {
		r := rand.New(rand.NewPCG(seed, 2))
		f := []int64{1, 5, 30, 30, 30, 120, 600}[r.IntN(7)]
		interval := []int64{5, 15, 60, 130, 300}[r.IntN(5)]
		nodes, offset, takes := 3+2*r.IntN(2), r.Int64N(interval), r.Int64N(15)
		t.Run(fmt.Sprintf("seed %d failover %d interval %d nodes %d", seed, f, interval, nodes), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				p := newPairBed(t, nodes)
				p.setFailover(time.Duration(f) * time.Second)
				end := 2400 + 4*f
				queues := []*sendQueue{queueOf(p.nodes[0], scraped("a", "m", interval, 0, end, takes), scraped("a", "n", interval, 0, end, takes))}
				for _, metric := range []string{"m", "n", "own"} {
					q := queueOf(p.nodes[r.IntN(nodes)], scraped("b", metric, interval, offset+1, end, takes))
					q.next = r.Int64N(900)
					queues = append(queues, q)
				}
				t0, forgets := now(), r.Int64N(1200)
				for s := range end {
					if s == forgets {
						p.forgetCoverage()
					}
					for _, q := range queues {
						q.second(t0, s)
						if s > 1800+2*f && len(q.blocks) > 0 {
							lag := s - (q.blocks[0].Timeseries[0].Samples[0].Timestamp-t0)/1000
							require.LessOrEqual(t, lag, max(120, 3*f), "seconds behind, in second %d", s)
						}
					}
					time.Sleep(time.Until(time.UnixMilli(t0 + (s+1)*1000)))
				}
			})
		})
	}
}

// Each small request goes to a different set of replicas than the previous request.
func TestABacklogOfSmallRequestsWaitsOnce(t *testing.T) {
	testkit.Long(t)
	for seed := range testkit.Cases(5, 20) {
		testkit.Bubble(t, func(t *testing.T) {
			p := newPairBed(t, 5+seed%4)
			p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
			time.Sleep(10 * time.Minute)
			began := time.Now()
			for k := range 40 {
				p.nodes[seed%5].repeat(from("b", began.UnixMilli()-300_000, fmt.Sprint("own_", seed, "_", k)), 5*time.Second)
			}
			require.LessOrEqual(t, time.Since(began), failover, "seed %d", seed)
		})
	}
}

// The preferred sender of an HA pair misses scrapes and is disconnected at random, while the
// standby sender misses no scrape.
func TestNoScrapeIsLostWhateverThePreferredSenderMisses(t *testing.T) {
	testkit.Long(t)
	for seed := range uint64(testkit.Cases(10, 40)) {
		r := rand.New(rand.NewPCG(seed, 3))
		interval := []int64{5, 15, 30, 60}[r.IntN(4)]
		f := []int64{5, 30, 30, 120}[r.IntN(4)]
		t.Run(fmt.Sprintf("seed %d failover %d interval %d", seed, f, interval), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				p := newPairBed(t, 3+2*r.IntN(2))
				p.setFailover(time.Duration(f) * time.Second)
				var ofA []sampleOf
				misses, end := r.IntN(40), 60*interval
				for k, one := range scraped("a", "m", interval, 0, end, r.Int64N(10)) {
					if k < 4 || r.IntN(100) >= misses {
						ofA = append(ofA, one)
					}
				}
				t0 := sendFor(end+4*f+20, queueOf(p.nodes[0], ofA), queueOf(p.nodes[1], scraped("b", "m", interval, 1+r.Int64N(interval), end, r.Int64N(10))))
				values, _ := p.held(t0)
				require.Less(t, widest(values), 2*interval, "a misses %d %%: %v", misses, values)
			})
		})
	}
}
