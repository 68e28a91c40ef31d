package ruler

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A counter sends the series requests, which rises by one per second. Its times count from the start of the test.
type counter struct {
	interval time.Duration
	// delay is the usual age of a sample on arrival.
	delay time.Duration
	// Nothing arrives between stops and resumes. The backlog is then lost, or sent at three times the usual speed.
	stops, resumes time.Duration
	losesBacklog   bool
}

func (b *bed) startCounter(c counter) {
	b.setMaxSampleWait(15 * time.Minute)
	next := -10 * time.Minute
	send := func() {
		now := time.Since(testkit.Epoch)
		until := now - c.delay
		switch {
		case now <= c.stops:
		case now < c.resumes:
			return
		case c.losesBacklog:
			next = max(next, c.resumes)
		default:
			until = min(until, c.stops+3*(now-c.resumes))
		}
		for ; next <= until; next += c.interval {
			at := testkit.Epoch.Add(next).UnixMilli()
			b.add(promql.Sample{Metric: labels.FromStrings("__name__", "requests"), T: at, F: (time.Hour + next).Seconds()})
			b.arrivals.Stored("a", at)
		}
	}
	send()
	var running sync.WaitGroup
	running.Go(func() { timing.Every(b.t.Context(), 5*time.Second, send) })
	b.t.Cleanup(running.Wait)
}

func groupEvery(interval, list string) string {
	return "groups: [{name: g, interval: " + interval + ", rules: [" + list + "]}]"
}

// throttleAlerts fails the writes of alerts' series, as a tenant without memory for new series does.
func throttleAlerts(c call) error {
	if slices.ContainsFunc(c.samples, func(s promql.Sample) bool { return s.Metric.Has(labels.AlertName) }) {
		return errors.New("throttled")
	}
	return nil
}

func TestASlowSearchForLateSeriesDelaysNoPage(t *testing.T) {
	file := groupEvery("20s", `{alert: Down, expr: up == 0}, {alert: Full, expr: full == 1}`)
	withSender(t, file, func(t *testing.T, b *bed, s *sender) {
		b.intercept(func(c call) error {
			if c.kind == "select" { // RuleReads reports a timeout like this
				return errors.Join(ErrUnavailable, sleep(c.ctx, 2*time.Minute, nil))
			}
			return nil
		})
		b.arrivals.Deferred("a")
		s.set(`up{i="1"}`, 1)
		runUntil(7 * time.Minute)
		s.set("full", 1)
		runUntil(30 * time.Minute)
		requireBetween(t, b.firstSent("Full", false), 7*time.Minute, 8*time.Minute+30*time.Second)
	})
}

func TestAnAlertThatOnlyAGapMadePendingDoesNotFire(t *testing.T) {
	const direct = `{alert: Quiet, expr: 'rate(requests[2m]) < 0.7', for: 5m}`
	const recorded = `{record: traffic, expr: 'rate(requests[2m])'}, {alert: Quiet, expr: traffic < 0.7, for: 5m}`
	for list, lost := range map[string]bool{direct: true, recorded: false} {
		for _, wait := range []time.Duration{0, 15 * time.Minute} {
			t.Run(fmt.Sprint("lost ", lost, " wait ", wait), func(t *testing.T) {
				withBed(t, func(t *testing.T, b *bed) {
					b.startCounter(counter{interval: 10 * time.Second, stops: 3 * time.Minute, resumes: 10 * time.Minute, losesBacklog: lost})
					b.setMaxSampleWait(wait)
					b.putFile("a", groupEvery("20s", list))
					runUntil(16 * time.Minute)
					require.Zero(t, b.firstSent("Quiet", false))
				})
			})
		}
	}
}

func TestAHoldContinuesWhenTheBacklogIsDeferred(t *testing.T) {
	withSender(t, groupEvery("20s", `{alert: Down, expr: up == 0}`), func(t *testing.T, b *bed, large *sender) {
		small := b.startSender(map[string]float64{`up{i="2"}`: 1})
		large.setBehind(true)
		small.setBehind(true)
		runUntil(12 * time.Minute)
		small.setBehind(false)
		large.change(func() { large.deferred = true })
		runUntil(16 * time.Minute)
		require.Zero(t, b.firstSent("Down", true))
		b.requireFiring("Down")
	})
}

func TestAGapHoldsTheAlertsOfASenderThatDeliversLater(t *testing.T) {
	withSender(t, groupEvery("20s", `{alert: Busy, expr: requests > 0}`), func(t *testing.T, b *bed, s *sender) {
		b.startCounter(counter{interval: 10 * time.Second, delay: time.Minute, stops: 8 * time.Minute, resumes: time.Hour})
		runUntil(8 * time.Minute)
		s.setBehind(true)
		runUntil(15 * time.Minute)
		require.Zero(t, b.firstSent("Busy", true))
		b.requireFiring("Busy")
	})
}

func TestARateOverTwoScrapesIsHeld(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startCounter(counter{interval: time.Minute, stops: 5 * time.Minute, resumes: time.Hour})
		b.putFile("a", groupEvery("5s", `{alert: Busy, expr: 'rate(requests[2m]) > 0'}`))
		runUntil(8 * time.Minute)
		require.Zero(t, b.firstSent("Busy", true))
		b.requireFiring("Busy")
	})
}

func TestAnAlertOnARangeOfRecordedSamplesOutlastsTheirGap(t *testing.T) {
	file := groupEvery("20s", `{record: down, expr: '1 - max_over_time(up[1m])'}, {alert: Down, expr: 'sum_over_time(down[5m]) > 10'}`)
	withSender(t, file, func(t *testing.T, b *bed, s *sender) {
		s.setBehind(true)
		runUntil(12 * time.Minute)
		s.setBehind(false)
		runUntil(18 * time.Minute)
		require.Zero(t, b.firstSent("Down", true))
		b.requireFiring("Down")
	})
}

func TestThrottlingHoldsNothingIfTheWaitIsOff(t *testing.T) {
	withSender(t, groupEvery("20s", `{alert: Alive, expr: 'count_over_time(up[1m])'}`), func(t *testing.T, b *bed, s *sender) {
		b.setMaxSampleWait(0)
		s.setBehind(true)
		for range 16 * 6 {
			b.arrivals.Deferred("a")
			time.Sleep(10 * time.Second)
		}
		requireBetween(t, b.firstSent("Alive", true), 6*time.Minute, 7*time.Minute)
	})
}

func TestFreshSamplesResolveAnAlertWhoseOtherOperandIsLate(t *testing.T) {
	file := groupEvery("20s", `{alert: Either, expr: up == 0 or probe == 0}, {alert: Unless, expr: up == 0 unless probe}`)
	withSender(t, file, func(t *testing.T, b *bed, current *sender) {
		late := b.startSender(map[string]float64{`probe{i="2"}`: 1})
		runUntil(6 * time.Minute)
		late.change(func() { late.behind, late.deferred = true, true })
		runUntil(8 * time.Minute)
		current.set(`up{i="1"}`, 1)
		runUntil(10 * time.Minute)
		assert.NotZero(t, b.firstSent("Either", true))
		assert.NotZero(t, b.firstSent("Unless", true))
	})
}

func TestASlowGroupEvaluatesThePresentDuringAnIncident(t *testing.T) {
	for name, throttled := range map[string]bool{"throttled": true, "after a failover": false} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.intercept(func(c call) error {
					if c.query == "slow" {
						return sleep(c.ctx, 20*time.Second, nil)
					}
					if throttled {
						return throttleAlerts(c)
					}
					return nil
				})
				b.fill("up", 6*time.Minute, 15*time.Minute, 0)
				b.putFile("a", groupEvery("10s", `{alert: Slow, expr: slow}, {alert: Always, expr: vector(1)}, {alert: Down, expr: up == 0}`))
				runUntil(2 * time.Minute)
				if !throttled {
					b.failOver()
				}
				runUntil(15 * time.Minute)
				requireBetween(t, b.firstSent("Down", false), 6*time.Minute, 7*time.Minute+10*time.Second)
			})
		})
	}
}

func TestAFailoverKeepsAlertsWhileOnlyResultsAreThrottled(t *testing.T) {
	const file = `groups:
- {name: g, rules: [{record: usage, expr: disk}, {alert: Filling, expr: usage > 80}]}
- {name: other, rules: [{alert: Full, expr: usage > 90}]}
`
	withSender(t, file, func(t *testing.T, b *bed, s *sender) {
		b.intercept(throttleAlerts) // the sender has no new series, so its writes succeed
		s.set("disk", 95)
		runUntil(12 * time.Minute)
		b.requireFiring("Full")
		b.failOver()
		runUntil(19 * time.Minute)
		b.requireFiring("Full")
	})
}

func TestAGroupThatUsesMostOfItsIntervalCatchesUp(t *testing.T) {
	file := groupEvery("20s", `{record: seen, expr: count(up)}, {alert: Down, expr: up == 0}`)
	withSender(t, file, func(t *testing.T, b *bed, s *sender) {
		b.intercept(func(c call) error {
			if c.kind == "query" {
				return sleep(c.ctx, 13*time.Second, nil)
			}
			return nil
		})
		s.setBehind(true)
		runUntil(6 * time.Minute)
		s.setBehind(false)
		runUntil(25 * time.Minute)
		require.GreaterOrEqual(t, len(b.samples("seen")), 3*25-1)
	})
}

func TestWaitingRulesCatchUpAfterAChange(t *testing.T) {
	const seen = `{record: seen, expr: 'count_over_time(up[1m])'}`
	before := groupEvery("20s", seen)
	for name, after := range map[string]string{
		"renamed":          strings.Replace(before, "name: g", "name: renamed", 1),
		"read by an alert": groupEvery("20s", seen+`, {alert: Few, expr: seen < 3}`),
	} {
		t.Run(name, func(t *testing.T) {
			withSender(t, before, func(t *testing.T, b *bed, s *sender) {
				s.setBehind(true)
				runUntil(12 * time.Minute)
				b.putFile("a", after)
				s.setBehind(false)
				runUntil(15 * time.Minute)
				require.GreaterOrEqual(t, len(b.samples("seen")), 3*15-2)
			})
		})
	}
}

func TestAnOutageWaitsForASenderWithoutTargets(t *testing.T) {
	file := groupEvery("20s", `{record: seen, expr: 'count_over_time(pushed[1m])'}, {alert: Bad, expr: pushed == 1, for: 1m}`)
	withSender(t, file, func(t *testing.T, b *bed, scraper *sender) {
		b.setMaxSampleWait(0)
		pusher := b.startSender(map[string]float64{"pushed": 1})
		runUntil(8 * time.Minute)
		b.fail("barrier")
		scraper.setBehind(true)
		pusher.setBehind(true)
		runUntil(15 * time.Minute)
		b.fail()
		scraper.setBehind(false)
		runUntil(15*time.Minute + 45*time.Second)
		pusher.setBehind(false)
		runUntil(21 * time.Minute)
		assert.NotContains(t, b.values("seen"), "stale")
		assert.Zero(t, b.firstSent("Bad", true))
	})
}

func TestRulesDoNotOvertakeAWaitingSource(t *testing.T) {
	const file = `groups:
- {name: g, rules: [{record: seen, expr: count(up)}, {alert: Down, expr: up == 0}]}
- {name: other, rules: [{record: chained, expr: seen}]}
`
	withSender(t, file, func(t *testing.T, b *bed, _ *sender) {
		b.intercept(throttleAlerts)
		runUntil(15 * time.Minute)
		b.fail()
		runUntil(18 * time.Minute)
		b.requireWhole("seen", time.Minute)
		require.Equal(t, []string{"1"}, b.values("chained"))
	})
}

func TestGroupsThatRecordTheSameMetricCatchUpQuickly(t *testing.T) {
	file := "groups:\n"
	for i := range 30 {
		file += fmt.Sprintf(`- {name: g%d, interval: 5s, query_offset: 0s, labels: {g: "%[1]d"}, rules: [{record: total, expr: up}, {record: copy, expr: 'total{g="%[1]d"}'}]}`+"\n", i)
	}
	withSender(t, "groups: []", func(t *testing.T, b *bed, s *sender) {
		b.putFile("a", file)
		s.setBehind(true)
		runUntil(6*time.Minute + 30*time.Second)
		s.setBehind(false)
		runUntil(7*time.Minute + 10*time.Second)
		require.Len(t, b.samples("copy"), 30*26)
	})
}

func TestAnExceptionEndsAnAlertWhoseSamplesAreLate(t *testing.T) {
	file := groupEvery("20s", fmt.Sprintf(`{record: copy, expr: up},
{alert: Muted, expr: copy == 0 unless on () maintenance},
{alert: Scheduled, expr: (up == 0 and on () vector(time()) < %d)},
{alert: Drained, expr: 'up == 0 unless count_over_time(up[4m]) < 20'},
{alert: Kept, expr: up == 0 unless on () other}`, testkit.Epoch.Add(7*time.Minute).Unix()))
	withSender(t, file, func(t *testing.T, b *bed, s *sender) {
		s.setBehind(true)
		b.fill("maintenance", 7*time.Minute, 12*time.Minute, 1)
		runUntil(12 * time.Minute)
		requireBetween(t, b.firstSent("Muted", true), 7*time.Minute, 8*time.Minute)
		requireBetween(t, b.firstSent("Scheduled", true), 7*time.Minute, 8*time.Minute)
		b.requireFiring("Drained")
		b.requireFiring("Kept")
	})
}

func TestAnExceptionNeedsNoSearchForLateSeries(t *testing.T) {
	withSender(t, groupEvery("20s", `{alert: Muted, expr: up == 0 unless on () maintenance}`), func(t *testing.T, b *bed, s *sender) {
		s.setBehind(true)
		b.fill("maintenance", 7*time.Minute, 12*time.Minute, 1)
		runUntil(7 * time.Minute)
		b.intercept(func(c call) error {
			if c.kind == "select" {
				t.Error("the rule has read its input series")
			}
			return nil
		})
		runUntil(8 * time.Minute)
		requireBetween(t, b.firstSent("Muted", true), 7*time.Minute, 8*time.Minute)
	})
}
