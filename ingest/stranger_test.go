package ingest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	promrelabel "github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
)

// sampleOf is a sample with its time, and the time from which its sender has it, in seconds from the start.
type sampleOf struct {
	sender, metric string
	at, ready      int64
}

// scraped returns samples that are ready so long after their times.
func scraped(sender, metric string, interval, first, last, takes int64) (all []sampleOf) {
	for at := first; at <= last; at += interval {
		all = append(all, sampleOf{sender, metric, at, at + takes})
	}
	return all
}

// sendQueue puts what is ready into one request each second. Each of its workers repeats its request after Retry-After.
type sendQueue struct {
	to      *node
	samples []sampleOf
	blocks  []*prompb.WriteRequest
	workers []sendWorker
}

type sendWorker struct {
	req  *prompb.WriteRequest
	next int64
}

func queueOf(to *node, workers int, samples ...[]sampleOf) *sendQueue {
	all := slices.Concat(samples...)
	slices.SortStableFunc(all, func(a, b sampleOf) int { return cmp.Compare(a.ready, b.ready) })
	return &sendQueue{to: to, samples: all, workers: make([]sendWorker, workers)}
}

func (q *sendQueue) second(t0, s int64) {
	block := request()
	for ; len(q.samples) > 0 && q.samples[0].ready <= s; q.samples = q.samples[1:] {
		one := q.samples[0]
		block.Timeseries = append(block.Timeseries, from(one.sender, t0+one.at*1000, one.metric).Timeseries...)
	}
	if len(block.Timeseries) > 0 {
		q.blocks = append(q.blocks, block)
	}
	for k := range q.workers {
		for w := &q.workers[k]; w.next <= s && (w.req != nil || len(q.blocks) > 0); {
			if w.req == nil {
				w.req, q.blocks = q.blocks[0], q.blocks[1:]
			}
			answer := q.to.post(w.req)
			if synctest.Wait(); answer.Code == http.StatusServiceUnavailable {
				wait, err := time.ParseDuration(answer.Header().Get("Retry-After") + "s")
				require.NoError(q.to.t, err)
				w.next = s + int64(wait/time.Second)
				break
			}
			require.Equal(q.to.t, http.StatusNoContent, answer.Code, answer.Body)
			w.req = nil
		}
	}
}

func sendFor(seconds int64, queues ...*sendQueue) (t0 int64) {
	t0 = now()
	for s := range seconds {
		for _, q := range queues {
			q.second(t0, s)
		}
		time.Sleep(time.Until(time.UnixMilli(t0 + (s+1)*1000)))
	}
	return t0
}

// TestASampleOfTheFutureHoldsNoStandbyBack has a series that only the standby knows. Here both know it.
func TestAFutureSampleInASharedSeriesHoldsNoStandbyBack(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(time.Minute, a, b)
		began, ahead := time.Now(), from("b", now()+9*time.Minute.Milliseconds(), "up")
		for p.nodes[1].post(ahead).Code == http.StatusServiceUnavailable {
			p.play(5*time.Second, a)
		}
		require.Less(t, time.Since(began), 2*time.Minute)
	})
}

// A sample has the time at which its scrape began. Slow targets and batch_send_deadline make it come later, but
// well within failover.
func TestAHealthyPairWithSlowTargetsIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		const takes = 15
		sendFor(1800,
			queueOf(p.nodes[0], 1, scraped("a", "one", 60, 0, 1799, takes)),
			queueOf(p.nodes[1], 1, scraped("b", "one", 60, 22, 1799, takes)),
			queueOf(p.nodes[0], 1, scraped("a", "two", 60, 50, 1799, takes)),
			queueOf(p.nodes[1], 1, scraped("b", "two", 60, 28, 1799, takes)))
		_, changes := p.group()
		require.LessOrEqual(t, len(p.times("one"))+len(p.times("two")), 64, "for 60 scrapes, with %d changes of who is preferred", changes)
		require.LessOrEqual(t, changes, 2)
	})
}

// Both servers write to one vmagent or collector, whose workers all end up with requests that wait.
func TestAHealthyPairBehindOneRelayIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		var all []sampleOf
		for k := range int64(15) {
			metric := fmt.Sprint("target_", k)
			all = slices.Concat(all, scraped("a", metric, 15, k, 599, 0), scraped("b", metric, 15, (2*k+4)%15, 599, 0))
		}
		sendFor(600, queueOf(p.nodes[0], 4, all))
		stored, late := 0, time.Duration(0)
		for k := range 15 {
			times := p.times(fmt.Sprint("target_", k))
			stored, late = stored+len(times), max(late, time.Since(time.UnixMilli(slices.Max(times))))
		}
		_, changes := p.group()
		require.LessOrEqual(t, stored, 630, "for 600 scrapes; the newest sample of a series is %s old; %d changes of who is preferred", late, changes)
	})
}

// A relay works through its backlog, or has collected for a while.
func TestThePreferredSamplesOfTheSameRequestCover(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0 := now() - 10*time.Minute.Milliseconds()
		p.nodes[0].mustPost(from("a", t0, "m"), http.StatusNoContent)
		both := request()
		for k := range int64(8) {
			both.Timeseries = slices.Concat(both.Timeseries, from("b", t0+k*15_000+7000, "m").Timeseries, from("a", t0+k*15_000+15_000, "m").Timeseries)
		}
		synctest.Wait()
		p.nodes[0].mustPost(both, http.StatusNoContent)
		values, _ := p.held(t0)
		require.Len(t, values, 9)
	})
}

// Exporters of cloud metrics give their samples times that are minutes old, and the same to both servers.
func TestAHealthyPairWithOldTimestampsDoesNotTakeTurns(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		sendFor(1800,
			queueOf(p.nodes[0], 1, scraped("a", "one", 60, -600, 1200, 600), scraped("a", "two", 60, -600, 1200, 645)),
			queueOf(p.nodes[1], 1, scraped("b", "one", 60, -600, 1200, 615), scraped("b", "two", 60, -600, 1200, 630)))
		_, changes := p.group()
		require.LessOrEqual(t, changes, 2)
	})
}

// Both pods are replaced, with new names and targets. Most of their samples have old times of their own.
func TestOldTimestampsKeepNoDeadSenderPreferred(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		p.nodes[0].mustPost(from("a", now(), "before"), http.StatusNoContent)
		of := func(sender string, n *node, offset int64) *sendQueue {
			return queueOf(n, 1, scraped(sender, "up", 15, offset, 1200, 0),
				scraped(sender, "cloud_1", 15, -600, 600, 600+offset), scraped(sender, "cloud_2", 15, -600, 600, 600+offset))
		}
		sendFor(1200, of("c", p.nodes[0], 0), of("d", p.nodes[1], 7))
		g, _ := p.group()
		require.NotEqual(t, "a", g.Preferred, "up has %d samples for 80 scrapes", len(p.times("up")))
	})
}

func TestAShortGapAfterTheFirstSampleIsFilled(t *testing.T) {
	for _, second := range []int64{30, 45} {
		t.Run(fmt.Sprint("until ", second), func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				a := every(15, second, 150)
				a[0] = 1
				values, _ := p.held(p.live(190, a, every(15, 7, 145), 0))
				require.LessOrEqual(t, widest(values), int64(21), "%v", values)
			})
		})
	}
}

// A target's offset changes with its address or parameters, so one scrape follows the last one sooner.
func TestOneEarlyScrapeDoesNotDoubleASeries(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0 := sendFor(2400,
			queueOf(p.nodes[0], 1, scraped("a", "m", 60, 0, 300, 0), scraped("a", "m", 60, 302, 2399, 0)),
			queueOf(p.nodes[1], 1, scraped("b", "m", 60, 40, 2399, 0)))
		values, _ := p.held(t0)
		_, changes := p.group()
		require.Zero(t, changes, "a has missed nothing: %v", values)
		require.LessOrEqual(t, len(values), 43, "%v", values)
	})
}

func TestWhatTwoStandbysHaveIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("one", "two", "three", "new")
		c := *b
		a.metrics, c.name, c.offset, c.to = a.metrics[:3], "c", 11*time.Second, p.nodes[2]
		p.play(10*time.Minute, a, b, &c)
		require.LessOrEqual(t, len(p.times("new")), 44, "for 40 scrapes")
	})
}

func TestOtherTenantsOfARequestThatWaitsCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		synctest.Wait()
		other := p.tenant
		other.HA, other.Groups = nil, nil
		for _, n := range p.nodes {
			v := p.view(n, 100, p.slots, map[string]view.Tenant{tenantID: p.tenant, "team-b": other})
			v.SplitLabel = "tenant"
			n.ing.SetView(v)
		}
		n, req := p.nodes[1], from("b", now(), "own")
		req.Timeseries = append(req.Timeseries, asked(now(), "__name__", "plain", "tenant", "team-b"))
		for n.post(req).Code == http.StatusServiceUnavailable {
			time.Sleep(5 * time.Second)
		}
		require.InDelta(t, 1, n.metric(`muster_ingest_samples_acknowledged_total{tenant="team-b"}`), 0)
	})
}

func TestWhatRulesDropFromARequestThatWaitsCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		drop := promrelabel.DefaultRelabelConfig
		drop.SourceLabels, drop.Regex, drop.Action = append(drop.SourceLabels, "__name__"), promrelabel.MustNewRegexp("noise"), promrelabel.Drop
		p.change(func() { p.tenant.Relabel = []*promrelabel.Config{&drop} })
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		n, req := p.nodes[1], from("b", now(), "own", "noise")
		for n.post(req).Code == http.StatusServiceUnavailable {
			time.Sleep(5 * time.Second)
		}
		require.InDelta(t, 1, n.metric(`muster_ingest_relabel_dropped_samples_total{tenant="team-a"}`), 0)
	})
}

// The first attempt stores the older sample. The preferred sender covers it before the second one.
func TestWhatIsStoredAndThenCoveredCountsAsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		t0 := now()
		p.nodes[0].mustPost(from("a", t0, "m"), http.StatusNoContent)
		time.Sleep(45 * time.Second)
		n, req := p.nodes[1], request(from("b", t0+7000, "m").Timeseries[0], from("b", t0+22_000, "m").Timeseries[0])
		n.mustPost(req, http.StatusServiceUnavailable)
		for k := range int64(3) {
			p.nodes[0].mustPost(from("a", t0+(k+1)*15_000, "m"), http.StatusNoContent)
		}
		synctest.Wait()
		n.mustPost(req, http.StatusNoContent)
		require.Contains(t, p.times("m"), t0+7000)
		require.InDelta(t, 1, n.metric(`muster_ingest_samples_acknowledged_total{tenant="team-a"}`), 0)
	})
}

// The standby's scrape fails once. The preferred sender makes all of its own, and has each 15 s after it began.
func TestAStandbysMarkerDoesNotEndASlowTargetsSeries(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		b := every(60, 10, 300)
		b[190] = marker
		_, markers := p.held(p.live(340, every(60, 0, 300), b, 15))
		require.Empty(t, markers)
	})
}

// Neither server reaches muster for ten minutes. Then each is two seconds ahead in one of its shards.
func TestAnOutageOfBothIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a1, b1 := p.scrapers("one")
		a2, b2 := p.scrapers("two")
		all := []*scraper{a1, a2, b1, b2}
		p.play(2*time.Minute, all...)
		a1.cutOff, a2.cutOff, b1.cutOff, b2.cutOff = true, true, true, true
		p.play(10*time.Minute, all...)
		a1.cutOff, b2.cutOff = false, false
		p.play(2*time.Second, all...)
		a2.cutOff, b1.cutOff = false, false
		p.play(3*time.Minute, all...)
		require.LessOrEqual(t, max(len(p.times("one")), len(p.times("two"))), 63, "for 60 scrapes")
	})
}
