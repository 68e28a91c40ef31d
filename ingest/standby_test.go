package ingest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	promrelabel "github.com/prometheus/prometheus/model/relabel"
	promvalue "github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	scrapeInterval = 15 * time.Second
	failover       = 30 * time.Second
)

// pairBed is a test cluster whose tenant deduplicates the samples of an HA pair of Prometheus
// servers. It simulates a Raft leader that commits which sender is preferred.
type pairBed struct {
	*bed
	slots *ring.Table

	mu         sync.Mutex
	tenant     view.Tenant
	revision   uint64
	leaderless bool
	changes    int // number of changes of the preferred sender
}

func newPairBed(t testing.TB, nodes int) *pairBed {
	p := &pairBed{revision: 10, slots: writetest.Table(t, 64, nodes, 3, 2, 5), tenant: view.Tenant{
		Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute, OutOfOrderWindow: 2 * time.Hour,
		HA: sendergroup.Resolve(&clusterpb.HAOptions{}, nil),
	}}
	p.bed = newBed(t, nodes, func(c *Config) { c.ChooseSenders, c.QuorumTimeout = p.commit, 5*time.Second })
	p.change(func() {})
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, n := range p.nodes {
		running.Go(func() { _ = n.ing.Run(ctx) })
	}
	t.Cleanup(func() { stop(); running.Wait() })
	return p
}

// onPairBeds runs a test on three nodes and on five, with a virtual clock that advances only when
// all goroutines are blocked.
func onPairBeds(t *testing.T, test func(*testing.T, *pairBed)) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) { test(t, newPairBed(t, nodes)) })
		})
	}
}

// change calls f to modify the tenant, then gives all nodes a new view.
func (p *pairBed) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	p.revision++
	for _, n := range p.nodes {
		v, leaderless := p.view(n, p.revision, p.slots, map[string]view.Tenant{tenantID: p.tenant}), p.leaderless
		v.CutOff = func() bool { return leaderless }
		n.ing.SetView(v)
	}
}

func (p *pairBed) commit(_ context.Context, choices []*clusterpb.SenderChoice) (err error) {
	p.change(func() {
		if p.leaderless {
			err = errors.New("no leader")
			return
		}
		groups := slices.Clone(p.tenant.Groups)
		for _, c := range choices {
			g := &clusterpb.SenderGroup{Name: c.Group, Preferred: c.Preferred, Previous: c.Previous, Reason: c.Reason, SinceMs: now(), SeenMs: now()}
			g.FilledUntilMs = max(c.FilledUntilMs, groups.Find(c.Group).GetFilledUntilMs())
			if at, found := groups.Search(c.Group); !found {
				groups = slices.Insert(groups, at, g)
			} else if groups[at].Preferred == c.Previous {
				groups[at] = g
				p.changes++
			} else {
				groups[at] = proto.CloneOf(groups[at])
				groups[at].FilledUntilMs = g.FilledUntilMs
			}
		}
		p.tenant.Groups = groups
	})
	return err
}

func (p *pairBed) group() (g *clusterpb.SenderGroup, changes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tenant.Groups.Find("eu"), p.changes
}

// times returns the timestamps of a metric's samples on all nodes, sorted and deduplicated.
func (p *pairBed) times(metric string) []int64 {
	synctest.Wait()
	all := map[int64]float64{}
	for _, n := range p.nodes {
		maps.Copy(all, n.storage.content(tenantID)[fmt.Sprintf(`{__name__=%q, cluster="eu"}`, metric)])
	}
	return slices.Sorted(maps.Keys(all))
}

// spacing returns the smallest and the largest time between two samples of a metric.
func (p *pairBed) spacing(metric string) (least, most time.Duration) {
	times := p.times(metric)
	least = math.MaxInt64
	for k := 1; k < len(times); k++ {
		d := time.Duration(times[k]-times[k-1]) * time.Millisecond
		least, most = min(least, d), max(most, d)
	}
	return least, most
}

func from(sender string, at int64, metrics ...string) *prompb.WriteRequest {
	req := &prompb.WriteRequest{}
	for _, m := range metrics {
		req.Timeseries = append(req.Timeseries, sampleAt(at, "__name__", m, "__replica__", sender, "cluster", "eu"))
	}
	return req
}

func TestAHealthyPairIsStoredOnce(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up", "load")
		p.play(10*time.Minute, a, b)
		least, most := p.spacing("up")
		require.Equal(t, [2]time.Duration{scrapeInterval, scrapeInterval}, [2]time.Duration{least, most})
		require.Len(t, p.times("load"), 40)
		require.Zero(t, a.lag)
		require.Less(t, b.lag, scrapeInterval)
		g, changes := p.group()
		require.Equal(t, "a", g.Preferred)
		require.Zero(t, changes)
		require.InDelta(t, 2*39, b.to.metric(`muster_ha_samples_total{outcome="covered",tenant="team-a"}`), 0)
		require.Positive(t, b.to.metric(`muster_ha_waiting_requests_total{tenant="team-a"}`))
		for _, failure := range []string{
			`http_requests_total{code="503",handler="receive",method="post",tenant="team-a"}`, `muster_ingest_samples_deferred_total{tenant="team-a"}`,
			`muster_ingest_peer_missed_samples_total{outcome="dropped"}`, `muster_ingest_gate_inside{gate="requests"}`,
		} {
			require.Zero(t, b.to.metric(failure), failure)
		}
	})
}

func TestTheStandbyFillsWhatThePreferredSenderMisses(t *testing.T) {
	for name, c := range map[string]struct {
		fault     func(a *scraper, on bool)
		lasts     time.Duration
		preferred string
	}{
		"one scrape":        {func(a *scraper, on bool) { a.down = on }, scrapeInterval, "a"},
		"killed":            {func(a *scraper, on bool) { a.down = on }, 5 * time.Minute, "b"},
		"an hour's backlog": {func(a *scraper, on bool) { a.cutOff = on }, time.Hour, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				a, b := p.scrapers("up")
				p.play(2*time.Minute, a, b)
				c.fault(a, true)
				p.play(c.lasts, a, b)
				c.fault(a, false)
				p.play(3*time.Minute, a, b)
				_, most := p.spacing("up")
				require.LessOrEqual(t, most, scrapeInterval*7/5)
				require.InDelta(t, float64((c.lasts+5*time.Minute)/scrapeInterval), len(p.times("up")), 1, "one copy")
				require.LessOrEqual(t, b.lag, failover+time.Second)
				g, changes := p.group()
				require.Equal(t, c.preferred, g.Preferred)
				if c.preferred == "b" {
					require.Equal(t, 1, changes)
					require.Equal(t, clusterpb.ChoiceReason_CHOICE_LAG, g.Reason)
				}
			})
		})
	}
}

func TestASenderThatWorksThroughABacklogIsReplaced(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(time.Minute, a, b)
		for range 20 { // sender a never pauses for the failover time, but sends at half its scrape rate
			a.perSecond = 0
			p.play(28*time.Second, a, b)
			a.perSecond = 1
			p.play(time.Second, a, b)
		}
		g, changes := p.group()
		require.Equal(t, "b", g.Preferred)
		require.Equal(t, 1, changes)
	})
}

func TestAShardThatLagsIsNotCoveredByTheOthers(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("one", "two", "three", "slow")
		shard := *a
		a.metrics, shard.metrics = a.metrics[:3], a.metrics[3:]
		p.play(time.Minute, a, &shard, b)
		shard.cutOff = true
		p.play(10*time.Minute, a, &shard, b)
		_, most := p.spacing("slow")
		require.LessOrEqual(t, most, scrapeInterval)
		require.Greater(t, slices.Max(p.times("slow")), now()-(failover+scrapeInterval).Milliseconds())
		require.Len(t, p.times("one"), 44)
		_, changes := p.group()
		require.Zero(t, changes)
	})
}

func TestSendersThatAreNotIdenticalAreBothKept(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("of_a")
		b.metrics = []string{"of_b"}
		p.play(30*time.Minute, a, b)
		for _, metric := range []string{"of_a", "of_b"} {
			least, most := p.spacing(metric)
			require.Equal(t, least, most)
			require.GreaterOrEqual(t, len(p.times(metric)), 118)
		}
		require.LessOrEqual(t, max(a.lag, b.lag), failover+time.Second)
		g, changes := p.group()
		require.Equal(t, clusterpb.ChoiceReason_CHOICE_MISSING_SERIES, g.Reason)
		require.LessOrEqual(t, changes, 3)
	})
}

func TestAStandbysOwnSamplesCoverNothing(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0 := now() - 5*time.Minute.Milliseconds()
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		for _, at := range []int64{t0, t0 + 2000, t0 + 1000} {
			p.nodes[1].repeat(from("b", at, "own"), time.Second)
		}
		require.Equal(t, []int64{t0, t0 + 1000, t0 + 2000}, p.times("own"))
	})
}

func TestASampleWithoutItsQuorumCoversNothing(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		time.Sleep(scrapeInterval)
		refuse := func(err error) {
			for _, n := range p.nodes[1:] {
				n.storage.set(func(s *promStorage) { s.gate = func(string) error { return err } })
			}
		}
		refuse(errors.New("disk full"))
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusServiceUnavailable)
		synctest.Wait()
		refuse(nil)
		text := p.nodes[0].mustPost(from("b", now()-1000, "up"), http.StatusServiceUnavailable)
		require.Contains(t, text, `"b" is a standby in HA group "eu", waiting for the samples of the preferred sender "a": 1, {__name__="up", cluster="eu"}`)
	})
}

func TestAStandbyIsJudgedWhileAReplicaIsDown(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers(strings.Fields("a b c d e f g h i j k l m n o p")...)
		p.play(time.Minute, a, b)
		p.nodes[2].Kill()
		p.play(2*time.Minute, a, b)
		for _, metric := range a.metrics {
			require.Len(t, p.times(metric), 12)
		}
		require.Less(t, b.lag, scrapeInterval)
	})
}

func TestWithoutALeaderTheLastChoiceHolds(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(time.Minute, a, b)
		p.change(func() { p.leaderless = true })
		a.down = true
		p.play(5*time.Minute, a, b)
		_, most := p.spacing("up")
		require.LessOrEqual(t, most, scrapeInterval)
		require.Greater(t, slices.Max(p.times("up")), now()-(failover+scrapeInterval).Milliseconds())

		began := time.Now()
		for k, sender := range []string{"a", "b"} { // a new HA group has no preferred sender, so both senders' samples are stored at once
			p.nodes[1].mustPost(request(sampleAt(now()+int64(k), "__name__", "up", "__replica__", sender, "cluster", "us")), http.StatusNoContent)
		}
		require.Equal(t, began, time.Now())
		p.change(func() { p.leaderless = false })
		p.play(time.Minute, a, b)
		g, _ := p.group()
		require.Equal(t, "b", g.Preferred)
	})
}

func TestAScrapeThatFailsForOneSenderIsFilled(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0, step := now()-time.Hour.Milliseconds(), scrapeInterval.Milliseconds()
		for k := range int64(4) {
			req := from("a", t0+k*step, "up")
			if k == 2 {
				req.Timeseries[0].Samples[0].Value = math.Float64frombits(promvalue.StaleNaN)
			}
			p.nodes[0].mustPost(req, http.StatusNoContent)
		}
		synctest.Wait()
		for k := range int64(3) {
			p.nodes[1].repeat(from("b", t0+k*step+2000, "up"), time.Second)
		}
		require.Equal(t, []int64{t0, t0 + step, t0 + 2*step, t0 + 2*step + 2000, t0 + 3*step}, p.times("up"))
	})
}

func TestSeriesThatFitNoGroupAreStoredAsTheyCame(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.change(func() { p.tenant.HA.MaxGroups = 2 })
		n, long := p.nodes[0], strings.Repeat("x", sendergroup.MaxNameBytes+1)
		n.mustPost(request(
			sampleAt(now(), "__name__", "up"),
			sampleAt(now(), "__name__", "up", "__replica__", "a"),
			sampleAt(now(), "__name__", "up", "cluster", "alone"),
			sampleAt(now(), "__name__", "up", "__replica__", long, "cluster", "long"),
			sampleAt(now(), "__name__", "up", "__replica__", "a", "cluster", "1"),
			sampleAt(now(), "__name__", "up", "__replica__", "a", "cluster", "2"),
			sampleAt(now(), "__name__", "up", "__replica__", "a", "cluster", "3"),
		), http.StatusNoContent)
		n.mustPost(request(sampleAt(now(), "__name__", "up", "__replica__", "b", "cluster", "3")), http.StatusNoContent)
		synctest.Wait()
		n.has(tenantID, `{__name__="up"}`, `{__name__="up", __replica__="a"}`, `{__name__="up", cluster="alone"}`,
			`{__name__="up", __replica__="`+long+`", cluster="long"}`, `{__name__="up", cluster="1"}`, `{__name__="up", cluster="2"}`,
			`{__name__="up", __replica__="a", cluster="3"}`, `{__name__="up", __replica__="b", cluster="3"}`)
		require.Len(t, p.tenant.Groups, 2)
		require.InDelta(t, 2, n.metric(`muster_ha_samples_total{outcome="incomplete_labels",tenant="team-a"}`), 0)
		require.InDelta(t, 3, n.metric(`muster_ha_samples_total{outcome="beyond_bounds",tenant="team-a"}`), 0)
	})
}

func TestOneRequestMayHaveSeveralSenders(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		p.change(func() { p.tenant.Relabel = []*promrelabel.Config{setting("cluster", "eu")} }) // relabelling runs before deduplication
		of := func(sender string, at int64, metric string) prompb.TimeSeries {
			return sampleAt(at, "__name__", metric, "__replica__", sender)
		}
		p.nodes[0].mustPost(request(of("a", now(), "first")), http.StatusNoContent)
		p.nodes[1].repeat(request(of("b", now(), "second")), time.Second) // sender b has now been sending for as long as the HA failover timeout
		t0, old := now(), now()-time.Minute.Milliseconds()
		p.nodes[0].mustPost(request(of("a", t0, "up")), http.StatusNoContent)
		mixed := request(of("b", t0-1, "up"), of("a", t0, "load"), of("b", old, "own"), of("b", t0+7000, "up"), sampleAt(t0, "__name__", "plain"))
		w := p.nodes[1].post(mixed)
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.Equal(t, "5", w.Header().Get("Retry-After"))
		for metric, want := range map[string]int64{"up": t0, "load": t0, "own": old, "plain": t0} {
			require.Equal(t, []int64{want}, p.times(metric), metric)
		}
		time.Sleep(scrapeInterval)
		p.nodes[0].mustPost(request(of("a", now(), "up")), http.StatusNoContent)
		synctest.Wait()
		p.nodes[1].mustPost(mixed, http.StatusNoContent)
		require.Equal(t, []int64{t0, now()}, p.times("up"))
	})
}

func TestWhatIsCoveredCountsAsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		send := func(sender string, at int64) (code int, written string) {
			req := requestWithExemplars(3, at)
			next := uint32(len(req.Symbols))
			req.Symbols = append(req.Symbols, "__replica__", sender, "cluster", "eu")
			for k := range req.Timeseries {
				req.Timeseries[k].LabelsRefs = append(req.Timeseries[k].LabelsRefs, next, next+1, next+2, next+3)
			}
			code, _, written = p.nodes[0].sendV2(req)
			synctest.Wait()
			return code, written
		}
		for k, sender := range []string{"a", "b"} {
			code, written := send(sender, now()-int64(k))
			require.Equal(t, http.StatusNoContent, code)
			require.Equal(t, "3 3", written)
		}
		require.Equal(t, 3, p.nodes[0].storage.count(tenantID))
		require.Len(t, p.nodes[0].storage.exemplars(), 3)
	})
}
