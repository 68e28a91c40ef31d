package ingest

import (
	"cmp"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	promrelabel "github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// repeat sends a request until it is accepted, and pauses after each 503.
func (n *node) repeat(req *prompb.WriteRequest, pause time.Duration) {
	for began := time.Now(); n.post(req).Code == http.StatusServiceUnavailable; time.Sleep(pause) {
		require.Less(n.t, time.Since(began), time.Hour, "the request is never taken")
	}
	synctest.Wait()
}

// scraper simulates one remote write shard of Prometheus: it scrapes, sends in order, and retries
// after Retry-After.
type scraper struct {
	name    string
	to      *node
	metrics []string
	offset  time.Duration
	// If down is set, the scraper stops scraping and loses its queue. If cutOff is set, it keeps
	// queueing but cannot send. perSecond limits its request rate.
	down, cutOff bool
	perSecond    int

	queue []int64
	next  time.Time
	lag   time.Duration // longest time that a sample has spent in the queue
}

func (p *pairBed) scrapers(metrics ...string) (a, b *scraper) {
	return &scraper{name: "a", to: p.nodes[0], metrics: metrics, perSecond: 50},
		&scraper{name: "b", to: p.nodes[1], metrics: metrics, offset: 7 * time.Second, perSecond: 50}
}

// play runs the scrapers for the duration d.
func (p *pairBed) play(d time.Duration, all ...*scraper) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) {
		for _, s := range all {
			s.second()
		}
	}
}

func (s *scraper) second() {
	if s.down {
		s.queue = nil
		return
	}
	if time.Since(time.Now().Truncate(scrapeInterval)).Truncate(time.Second) == s.offset {
		s.queue = append(s.queue, now())
	}
	for n := 0; n < s.perSecond && len(s.queue) > 0 && !s.cutOff && !time.Now().Before(s.next); n++ {
		w := s.to.post(from(s.name, s.queue[0], s.metrics...))
		if w.Code == http.StatusServiceUnavailable {
			wait, err := time.ParseDuration(w.Header().Get("Retry-After") + "s")
			require.NoError(s.to.t, err)
			s.next = time.Now().Add(wait)
			return
		}
		require.Equal(s.to.t, http.StatusNoContent, w.Code, w.Body)
		s.lag, s.queue = max(s.lag, time.Since(time.UnixMilli(s.queue[0]))), s.queue[1:]
	}
}

// sampleOf is a sample with its timestamp and the time at which it is ready to be sent, both in
// seconds since the start.
type sampleOf struct {
	sender, metric string
	at, ready      int64
}

// scraped returns samples at a fixed interval, each of which is ready to be sent a fixed delay
// after its timestamp.
func scraped(sender, metric string, interval, first, last, takes int64) (all []sampleOf) {
	for at := first; at <= last; at += interval {
		all = append(all, sampleOf{sender, metric, at, at + takes})
	}
	return all
}

// sendQueue sends all ready samples in one request per second, and retries a request after
// Retry-After.
type sendQueue struct {
	to      *node
	samples []sampleOf
	blocks  []*prompb.WriteRequest
	next    int64
}

func queueOf(to *node, samples ...[]sampleOf) *sendQueue {
	all := slices.Concat(samples...)
	slices.SortStableFunc(all, func(a, b sampleOf) int { return cmp.Compare(a.ready, b.ready) })
	return &sendQueue{to: to, samples: all}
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
	for ; q.next <= s && len(q.blocks) > 0; q.blocks = q.blocks[1:] {
		answer := q.to.post(q.blocks[0])
		synctest.Wait()
		if answer.Code == http.StatusServiceUnavailable {
			wait, err := time.ParseDuration(answer.Header().Get("Retry-After") + "s")
			require.NoError(q.to.t, err)
			q.next = s + int64(wait/time.Second)
			return
		}
		require.Equal(q.to.t, http.StatusNoContent, answer.Code, answer.Body)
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

// A sample's timestamp is the start of its scrape. Slow scrape targets and batch_send_deadline
// delay its arrival, but by much less than the HA failover timeout.
func TestAHealthyPairWithSlowTargetsIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		const takes = 15
		sendFor(1800,
			queueOf(p.nodes[0], scraped("a", "one", 60, 0, 1799, takes)),
			queueOf(p.nodes[1], scraped("b", "one", 60, 22, 1799, takes)),
			queueOf(p.nodes[0], scraped("a", "two", 60, 50, 1799, takes)),
			queueOf(p.nodes[1], scraped("b", "two", 60, 28, 1799, takes)))
		_, changes := p.group()
		require.LessOrEqual(t, len(p.times("one"))+len(p.times("two")), 64, "for 60 scrapes, with %d changes of who is preferred", changes)
		require.LessOrEqual(t, changes, 2)
	})
}

// Exporters of cloud metrics expose timestamps that are minutes old, and identical for both
// Prometheus servers.
func TestAHealthyPairWithOldTimestampsDoesNotTakeTurns(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		sendFor(1800,
			queueOf(p.nodes[0], scraped("a", "one", 60, -600, 1200, 600), scraped("a", "two", 60, -600, 1200, 645)),
			queueOf(p.nodes[1], scraped("b", "one", 60, -600, 1200, 615), scraped("b", "two", 60, -600, 1200, 630)))
		_, changes := p.group()
		require.LessOrEqual(t, changes, 2)
	})
}

// Both Prometheus pods of an HA pair are replaced by pods with new names and scrape targets. Most
// of their samples have old timestamps set by the exporter.
func TestOldTimestampsKeepNoDeadSenderPreferred(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		p.nodes[0].mustPost(from("a", now(), "before"), http.StatusNoContent)
		of := func(sender string, n *node, offset int64) *sendQueue {
			return queueOf(n, scraped(sender, "up", 15, offset, 1200, 0),
				scraped(sender, "cloud_1", 15, -600, 600, 600+offset), scraped(sender, "cloud_2", 15, -600, 600, 600+offset))
		}
		sendFor(1200, of("c", p.nodes[0], 0), of("d", p.nodes[1], 7))
		g, _ := p.group()
		require.NotEqual(t, "a", g.Preferred, "up has %d samples for 80 scrapes", len(p.times("up")))
	})
}

// A target's scrape offset changes with its address or parameters, so one scrape comes earlier than
// the interval.
func TestOneEarlyScrapeDoesNotDoubleASeries(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0 := sendFor(2400,
			queueOf(p.nodes[0], scraped("a", "m", 60, 0, 300, 0), scraped("a", "m", 60, 302, 2399, 0)),
			queueOf(p.nodes[1], scraped("b", "m", 60, 40, 2399, 0)))
		values, _ := p.held(t0)
		_, changes := p.group()
		require.Zero(t, changes, "a has missed nothing: %v", values)
		require.LessOrEqual(t, len(values), 43, "%v", values)
	})
}

func TestOtherTenantsOfARequestThatWaitsCountOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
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
		req.Timeseries = append(req.Timeseries, sampleAt(now(), "__name__", "plain", "tenant", "team-b"))
		n.repeat(req, 5*time.Second)
		require.InDelta(t, 1, n.metric(`muster_ingest_samples_acknowledged_total{tenant="team-b"}`), 0)
	})
}

func TestWhatRulesDropFromARequestThatWaitsCountsOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		drop := promrelabel.DefaultRelabelConfig
		drop.SourceLabels, drop.Regex, drop.Action = append(drop.SourceLabels, "__name__"), promrelabel.MustNewRegexp("noise"), promrelabel.Drop
		p.change(func() { p.tenant.Relabel = []*promrelabel.Config{&drop} })
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		n, req := p.nodes[1], from("b", now(), "own", "noise")
		n.repeat(req, 5*time.Second)
		require.InDelta(t, 1, n.metric(`muster_ingest_relabel_dropped_samples_total{tenant="team-a"}`), 0)
	})
}

// One scrape of the HA standby fails and produces a stale marker. All scrapes of the preferred
// sender succeed, and each is sent 15 s after it started.
func TestAStandbysMarkerDoesNotEndASlowTargetsSeries(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		b := every(60, 10, 300)
		b[190] = marker
		_, markers := p.held(p.live(340, every(60, 0, 300), b, 15))
		require.Empty(t, markers)
	})
}

// Neither Prometheus server of an HA pair can reach muster for ten minutes. Afterwards each server
// is two seconds ahead of the other in one of its remote write shards.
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

func TestAStandbysBacklogWaitsOnceForFailover(t *testing.T) {
	for _, pause := range []time.Duration{5 * time.Second, 2 * failover} { // some senders ignore Retry-After
		onPairBeds(t, func(t *testing.T, p *pairBed) {
			p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
			for range 2 {
				time.Sleep(10 * time.Minute)
				began := time.Now()
				for k := range int64(20) {
					p.nodes[1].repeat(from("b", began.UnixMilli()-(60-k)*15_000, "own"), pause)
				}
				require.Equal(t, max(pause, failover), time.Since(began))
			}
			require.Len(t, p.times("own"), 40)
		})
	}
}
