package ingest

import (
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	promvalue "github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func valued(sender string, at int64, v float64) *prompb.WriteRequest {
	req := from(sender, at, "m")
	req.Timeseries[0].Samples[0].Value = v
	return req
}

var marker = math.Float64frombits(promvalue.StaleNaN)

// held returns the timestamps, in seconds since t0, of the values and of the stale markers stored
// for the metric m.
func (p *pairBed) held(t0 int64) (values, markers []int64) {
	synctest.Wait()
	all := map[int64]float64{}
	for _, n := range p.nodes {
		maps.Copy(all, n.storage.content(tenantID)[`{__name__="m", cluster="eu"}`])
	}
	for _, t := range slices.Sorted(maps.Keys(all)) {
		if promvalue.IsStaleNaN(all[t]) {
			markers = append(markers, (t-t0)/1000)
		} else {
			values = append(values, (t-t0)/1000)
		}
	}
	return values, markers
}

// scrapes maps the time of each scrape, in seconds since the start, to the scraped value.
type scrapes map[int64]float64

func every(interval, from, to int64) scrapes {
	s := scrapes{}
	for t := from; t <= to; t += interval {
		s[t] = 1
	}
	return s
}

// live simulates the HA senders "a" and "b" for the given number of seconds. Each sends its scrapes
// in order and retries after 503. The scrapes of "a" are delayed by delayOfA seconds.
func (p *pairBed) live(seconds int64, a, b scrapes, delayOfA int64) (t0 int64) {
	t0 = now()
	queues := [][]int64{slices.Sorted(maps.Keys(a)), slices.Sorted(maps.Keys(b))}
	for s := range seconds {
		for k, of := range []scrapes{a, b} {
			delay := delayOfA * int64(1-k) * min(s/60, 1) // only sender "a" is delayed, and only after the first minute
			for q := &queues[k]; len(*q) > 0 && (*q)[0]+delay <= s; *q = (*q)[1:] {
				w := p.nodes[k].post(valued("ab"[k:k+1], t0+(*q)[0]*1000, of[(*q)[0]]))
				synctest.Wait()
				if w.Code == http.StatusServiceUnavailable {
					break
				}
				require.Equal(p.t, http.StatusNoContent, w.Code, w.Body)
			}
		}
		time.Sleep(time.Until(time.UnixMilli(t0 + (s+1)*1000)))
	}
	return t0
}

func TestAFailedScrapeIsFilledAtAnyOffset(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a := every(15, 0, 120)
		a[60] = marker
		values, markers := p.held(p.live(160, a, every(15, 12, 110), 0))
		require.Equal(t, []int64{0, 15, 30, 45, 57, 75, 90, 105, 120}, values)
		require.Empty(t, markers, "b still scrapes the series")
	})
}

func widest(times []int64) (most int64) {
	for k := 1; k < len(times); k++ {
		most = max(most, times[k]-times[k-1])
	}
	return most
}

func TestScrapesThatAreMissedAllTheTimeAreFilled(t *testing.T) {
	for _, offset := range []int64{2, 7, 12} {
		t.Run(fmt.Sprint("offset ", offset), func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				a := every(15, 0, 60)
				maps.Copy(a, every(30, 60, 600))
				values, _ := p.held(p.live(640, a, every(15, offset, 600), 0))
				require.GreaterOrEqual(t, len(values), 40, "b has made all 40 scrapes: %v", values)
				require.LessOrEqual(t, widest(values), int64(21), "%v", values)
			})
		})
	}
}

func TestAGapAfterTheFirstSampleIsFilled(t *testing.T) {
	a := scrapes{0: 1, 75: 1, 90: 1, 105: 1}
	t.Run("live", func(t *testing.T) {
		onPairBeds(t, func(t *testing.T, p *pairBed) {
			values, _ := p.held(p.live(140, a, every(15, 7, 100), 0))
			require.LessOrEqual(t, widest(values), int64(21), "%v", values)
		})
	})
	t.Run("from a backlog", func(t *testing.T) {
		onPairBeds(t, func(t *testing.T, p *pairBed) {
			t0 := now() - 10*time.Minute.Milliseconds()
			for k, of := range []scrapes{a, every(15, 7, 100)} {
				for _, s := range slices.Sorted(maps.Keys(of)) {
					p.nodes[k].repeat(valued("ab"[k:k+1], t0+s*1000, 1), time.Second)
				}
			}
			values, _ := p.held(t0)
			require.Equal(t, []int64{0, 7, 22, 37, 52, 67, 75, 90, 105}, values)
		})
	})
}

func TestAPairThatScrapesLessOftenIsStoredOnceAgain(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := every(15, 0, 120), every(15, 7, 127)
		maps.Copy(a, every(60, 120, 1800))
		maps.Copy(b, every(60, 127, 1790))
		values, _ := p.held(p.live(1801, a, b, 0))
		from, _ := slices.BinarySearch(values, 600)
		require.InDelta(t, 20, len(values[from:]), 1, "%v", values)
		require.EqualValues(t, 60, widest(values))
	})
}

func TestAStandbysMarkerDoesNotEndALiveSeries(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		b := every(60, 10, 300)
		b[190] = marker
		values, markers := p.held(p.live(340, every(60, 0, 300), b, 0))
		require.Empty(t, markers, "a has made every scrape; values %v", values)
	})
}

func TestAHealthyPairIsStoredOnceAtTheDefaultInterval(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		values, _ := p.held(p.live(600, every(60, 0, 599), every(60, 10, 599), 0))
		require.LessOrEqual(t, len(values), 11, "%v", values)
	})
}

func TestAHealthyPairWithALongIntervalDoesNotTakeTurns(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		p.live(3600, every(300, 0, 3600), every(300, 150, 3600), 0)
		g, changes := p.group()
		require.LessOrEqual(t, changes, 2, "a first sample does not tell the interval: %v", g)
	})
}

func TestASenderThatLagsByMoreThanFailoverIsReplaced(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		values, _ := p.held(p.live(1200, every(15, 0, 1200), every(15, 7, 1200), 32))
		g, _ := p.group()
		require.Equal(t, "b", g.Preferred, "%d samples for 80 scrapes", len(values))
	})
}

// Both Prometheus servers evaluate a recording rule at the same timestamps, and get slightly
// different values.
func TestTheSameTimeWithAnotherValueIsNoFailure(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		p.nodes[0].mustPost(valued("a", now(), 1), http.StatusNoContent)
		time.Sleep(scrapeInterval)
		at := now()
		p.nodes[1].repeat(valued("b", at, 2.01), time.Second)
		p.nodes[0].mustPost(valued("a", at, 2.02), http.StatusNoContent)
	})
}

func TestASampleOfTheFutureHoldsNoStandbyBack(t *testing.T) {
	for _, metric := range []string{"own", "up"} { // only the standby sends "own"; both senders send "up"
		onPairBeds(t, func(t *testing.T, p *pairBed) {
			a, b := p.scrapers("up")
			p.play(time.Minute, a, b)
			began, ahead := time.Now(), from("b", now()+9*time.Minute.Milliseconds(), metric)
			for p.nodes[1].post(ahead).Code == http.StatusServiceUnavailable {
				p.play(5*time.Second, a)
			}
			require.Less(t, time.Since(began), 2*time.Minute, metric)
		})
	}
}

func TestASampleOfTheFutureKeepsNoSenderPreferred(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(time.Minute, a, b)
		p.nodes[0].mustPost(from("a", now()+9*time.Minute.Milliseconds(), "up"), http.StatusNoContent)
		a.down = true
		p.play(2*time.Minute, a, b)
		g, _ := p.group()
		require.Equal(t, "b", g.Preferred)
	})
}

func TestAStandbyWithABacklogIsNotChosenWhenReplicasHaveForgotten(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(time.Minute, a, b)
		b.cutOff = true
		p.play(time.Hour+time.Second, a, b)
		p.forgetCoverage()
		b.cutOff, b.perSecond, a.cutOff = false, 1, true
		p.play(time.Minute, a, b)
		g, _ := p.group()
		require.Equal(t, "a", g.Preferred, "%v; b has %d scrapes to send", g, len(b.queue))
	})
}

func TestWhatIsStoredWhileAStandbyWaitsCountsOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		n, req := p.nodes[1], from("b", now(), "own")
		req.Timeseries = append(req.Timeseries, sampleAt(now(), "__name__", "plain"), sampleAt(now(), "job", "no name"))
		n.repeat(req, 5*time.Second)
		require.InDelta(t, 2, n.metric(`muster_ingest_samples_acknowledged_total{tenant="team-a"}`), 0)
		require.InDelta(t, 1, n.metric(`muster_ingest_samples_refused_total{reason="no metric name",tenant="team-a"}`), 0)
	})
}

// After the gRPC status Unavailable, a Thanos router skips a node for up to five seconds, for all
// senders and tenants. Holding back an HA standby's samples must therefore use another status.
func TestAWaitingStandbyDoesNotTakeTheNodeFromARouter(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.nodes[0].mustPost(from("a", now()-10_000, "up"), http.StatusNoContent)
		_, err := p.nodes[0].router(nil).RemoteWrite(t.Context(), alone(tenantID, 0, &storepb.WrittenSeries{
			Labels:  []*storepb.WrittenSeries_Label{{Name: "__name__", Value: "up"}, {Name: "__replica__", Value: "b"}, {Name: "cluster", Value: "eu"}},
			Samples: []*storepb.WrittenSeries_Sample{{Value: 1, Timestamp: now()}},
		}))
		require.ErrorContains(t, err, "standby")
		require.NotEqual(t, codes.Unavailable.String(), status.Code(err).String())
	})
}

func TestNoQuorumIsNotCalledNothingWrong(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		synctest.Wait()
		p.nodes[0].Kill()
		p.nodes[2].Kill()
		require.NotContains(t, p.nodes[1].mustPost(from("b", now()-1, "up"), http.StatusServiceUnavailable), "not an error")
	})
}

func TestOneGroupsStandbysDoNotStopTheChoiceInOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		a, b := p.scrapers("up")
		p.nodes[1].mustPost(request(sampleAt(now(), "__name__", "up", "__replica__", "first", "cluster", "other")), http.StatusNoContent)
		for part := range 10 {
			many := request()
			for k := range 10_000 {
				many.Timeseries = append(many.Timeseries, sampleAt(now()-1, "__name__", "up", "__replica__", fmt.Sprint(part, "-", k), "cluster", "other"))
			}
			synctest.Wait()
			p.nodes[1].mustPost(many, http.StatusNoContent)
		}
		p.play(time.Minute, a, b)
		a.down = true
		p.play(25*time.Minute, a, b)
		g, _ := p.group()
		require.Equal(t, "b", g.Preferred)
	})
}
