package ingest

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// narrowest returns the smallest gap between consecutive sorted timestamps.
func narrowest(times []int64) int64 {
	least := times[len(times)-1] - times[0]
	for k := 1; k < len(times); k++ {
		least = min(least, times[k]-times[k-1])
	}
	return least
}

// backlog sends scrapes in order, retrying each until it is accepted.
func (p *pairBed) backlog(sender string, t0 int64, of scrapes) {
	for _, s := range slices.Sorted(maps.Keys(of)) {
		p.nodes[0].repeat(valued(sender, t0+s*1000, of[s]), time.Second)
	}
}

// onThreeNodes runs a test on a three-node cluster with HA deduplication enabled.
func onThreeNodes(t *testing.T, name string, test func(*testing.T, *pairBed)) {
	t.Helper()
	testkit.Long(t)
	t.Run(name, func(t *testing.T) {
		testkit.Bubble(t, func(t *testing.T) { test(t, newPairBed(t, 3)) })
	})
}

// Two scrapes by different HA senders that started at nearly the same time may have read a counter
// in either order. Storing both could look like a counter reset.
func TestSamplesOfDifferentSendersKeepTheirDistance(t *testing.T) {
	failed := every(15, 0, 300)
	failed[120] = marker
	paused := every(15, 0, 90)
	maps.Copy(paused, every(15, 135, 300))
	for _, offset := range []int64{1, 5, 7, 11, 14} {
		b := every(15, offset, 300)
		for name, c := range map[string]struct {
			a     scrapes
			delay int64
		}{
			"a dies": {every(15, 0, 120), 0}, "a fails a scrape": {failed, 0}, "a pauses": {paused, 0}, "a falls behind": {every(15, 0, 300), 50},
		} {
			onThreeNodes(t, fmt.Sprint(name, ", offset ", offset), func(t *testing.T, p *pairBed) {
				values, _ := p.held(p.live(400, c.a, b, c.delay))
				require.GreaterOrEqual(t, narrowest(values), int64(6), "%v", values)
				require.LessOrEqual(t, widest(values), int64(21), "%v", values)
				require.Greater(t, slices.Max(values), int64(280))
			})
		}
	}
}

func TestAPreferredSendersBacklogIsNotStoredBetweenTheStandbysSamples(t *testing.T) {
	for _, restart := range []bool{false, true} {
		onThreeNodes(t, fmt.Sprint("restart ", restart), func(t *testing.T, p *pairBed) {
			t0 := now() - 10*time.Minute.Milliseconds()
			p.backlog("a", t0, every(15, 0, 60))
			p.change(func() { p.leaderless = true }) // without a leader, sender a stays preferred
			p.backlog("b", t0, every(15, 1, 121))
			if restart {
				p.forgetCoverage()
			}
			p.backlog("a", t0, every(15, 75, 150))
			values, _ := p.held(t0)
			require.Equal(t, []int64{0, 15, 30, 45, 60, 76, 91, 106, 121, 135, 150}, values)
		})
	}
}

func TestTwoStandbysFillAGapOnce(t *testing.T) {
	onThreeNodes(t, "backlog", func(t *testing.T, p *pairBed) {
		t0 := now() - 10*time.Minute.Milliseconds()
		p.backlog("a", t0, scrapes{0: 1, 15: 1, 30: 1, 90: 1, 105: 1})
		p.backlog("b", t0, every(15, 7, 100))
		p.backlog("c", t0, every(15, 8, 100))
		values, _ := p.held(t0)
		require.Equal(t, []int64{0, 15, 30, 37, 52, 67, 82, 90, 105}, values)
	})
}

func TestReplicasThatHaveForgottenConsultTheirStoredSamples(t *testing.T) {
	a := every(15, 0, 120)
	maps.Copy(a, every(15, 165, 240))
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		t0 := now() - 10*time.Minute.Milliseconds()
		p.backlog("a", t0, a)
		p.forgetCoverage()
		p.backlog("b", t0, every(15, 2, 270))
		values, _ := p.held(t0)
		require.Equal(t, []int64{0, 15, 30, 45, 60, 75, 90, 105, 120, 137, 152, 165, 180, 195, 210, 225, 240, 257}, values)
	})
	onThreeNodes(t, "more gaps than a replica remembers", func(t *testing.T, p *pairBed) {
		t0, gaps := now()-20*time.Minute.Milliseconds(), every(15, 0, 600)
		for _, s := range []int64{300, 360, 420, 480} {
			delete(gaps, s)
		}
		p.backlog("a", t0, gaps)
		p.backlog("b", t0, every(15, 2, 600))
		values, _ := p.held(t0)
		require.Len(t, values, 41, "%v", values)
	})
	onThreeNodes(t, "a sender's own samples cover nothing", func(t *testing.T, p *pairBed) {
		t0 := now() - 10*time.Minute.Milliseconds()
		p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
		for _, part := range []scrapes{{0: 1}, every(1, 1, 5), every(1, 6, 10)} {
			p.backlog("b", t0, part)
			p.forgetCoverage()
		}
		values, _ := p.held(t0)
		require.Len(t, values, 11)
	})
}

// During a rolling restart, one replica has missed the samples of the preferred HA sender, and
// another replica that has them is now down.
func TestAStandbyWaitsForTheReplicaThatDecides(t *testing.T) {
	onThreeNodes(t, "rolling restart", func(t *testing.T, p *pairBed) {
		t0 := now() - 60_000
		p.nodes[2].Kill()
		p.backlog("a", t0, every(15, 0, 60))
		p.nodes[2].Start()
		p.nodes[1].Kill()
		late := valued("b", t0+52_000, 1)
		for range 50 {
			p.nodes[0].mustPost(late, http.StatusServiceUnavailable)
			time.Sleep(time.Second)
		}
		p.nodes[1].Start()
		p.nodes[0].repeat(late, time.Second)
		values, _ := p.held(t0)
		require.Equal(t, []int64{0, 15, 30, 45, 60}, values)
	})
}

func TestASeriesEndsWhenNoSenderScrapesIt(t *testing.T) {
	ending := func(interval, offset, end int64) scrapes {
		s := every(interval, offset, end)
		s[slices.Max(slices.Collect(maps.Keys(s)))+interval] = marker
		return s
	}
	for _, c := range []struct{ interval, offset int64 }{{15, 2}, {15, 8}, {15, 13}, {60, 10}, {60, 50}} {
		i := c.interval
		onThreeNodes(t, fmt.Sprint("the standby goes on ", c), func(t *testing.T, p *pairBed) {
			values, markers := p.held(p.live(14*i, ending(i, 0, 6*i), every(i, c.offset, 11*i), 0))
			require.Empty(t, markers)
			require.LessOrEqual(t, widest(values), i*7/5, "%v", values)
			require.Greater(t, slices.Max(values), 10*i)
		})
		for _, end := range []int64{6 * i, 7*i - 1} { // either HA sender may be the first to notice that the scrape target is gone
			onThreeNodes(t, fmt.Sprint("both end ", c, end), func(t *testing.T, p *pairBed) {
				values, markers := p.held(p.live(8*i+30, ending(i, 0, end), ending(i, c.offset, end), 0))
				require.NotEmpty(t, markers)
				require.Greater(t, markers[0], slices.Max(values))
			})
		}
	}
	for name, b := range map[string]scrapes{"no standby": {}, "a dead standby": every(15, 7, 60)} {
		onThreeNodes(t, name, func(t *testing.T, p *pairBed) {
			_, markers := p.held(p.live(200, ending(15, 0, 180), b, 0))
			require.Equal(t, []int64{195}, markers)
		})
	}
}

func TestAHealthySenderWithALongIntervalStaysPreferred(t *testing.T) {
	for _, c := range []struct{ interval, offset, takes int64 }{{60, 10, 0}, {60, 27, 5}, {60, 40, 25}, {120, 60, 0}, {300, 150, 0}} {
		for _, restart := range []bool{false, true} {
			onThreeNodes(t, fmt.Sprint(c, " restart ", restart), func(t *testing.T, p *pairBed) {
				p.nodes[0].mustPost(from("a", now(), "up"), http.StatusNoContent)
				time.Sleep(5 * time.Minute)
				end := 8 * c.interval
				a := queueOf(p.nodes[0], scraped("a", "m", c.interval, 0, end, c.takes))
				b := queueOf(p.nodes[1], scraped("b", "m", c.interval, c.offset, end, c.takes))
				t0 := now()
				for s := range end + 60 {
					if restart && s == 4*c.interval+c.takes+1 {
						p.forgetCoverage()
					}
					a.second(t0, s)
					b.second(t0, s)
					time.Sleep(time.Until(time.UnixMilli(t0 + (s+1)*1000)))
				}
				values, _ := p.held(t0)
				g, changes := p.group()
				require.Zero(t, changes, "%v: %v", g, values)
				if c.interval == 60 {
					require.Len(t, values, 9)
				}
			})
		}
	}
}
