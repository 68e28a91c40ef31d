package ruler

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// startRelay delivers the samples of a series up to the time that delivered returns. Both count from the start of the test.
func (b *bed) startRelay(series string, interval time.Duration, delivered func(now time.Duration) time.Duration) {
	b.setMaxSampleWait(15 * time.Minute)
	ls, err := testParser.ParseMetric(series)
	require.NoError(b.t, err)
	next := -10 * time.Minute
	send := func() {
		for ; next <= delivered(time.Since(testkit.Epoch)); next += interval {
			at := testkit.Epoch.Add(next).UnixMilli()
			b.add(promql.Sample{Metric: ls, T: at, F: 1})
			b.arrivals.Stored("a", at)
		}
	}
	send()
	var running sync.WaitGroup
	running.Go(func() { timing.Every(b.t.Context(), time.Second, send) })
	b.t.Cleanup(running.Wait)
}

// lagsFrom is a sender whose delay rises after five minutes. It delivers nothing new before resumes.
func lagsFrom(resumes, lag time.Duration) func(time.Duration) time.Duration {
	return func(now time.Duration) time.Duration {
		if now < resumes {
			return min(now, 5*time.Minute)
		}
		return now - lag
	}
}

func offsetGroup(name, list string) string {
	return "\n- {name: " + name + ", interval: 20s, query_offset: 30s, rules: [" + list + "]}"
}

// requireRecording checks until the given time that the newest result of a rule is under two minutes old.
func (b *bed) requireRecording(name string, until time.Duration) {
	b.t.Helper()
	for time.Since(testkit.Epoch) < until {
		time.Sleep(10 * time.Second)
		samples := b.samples(name)
		require.NotEmpty(b.t, samples)
		require.Less(b.t, time.Since(time.UnixMilli(samples[len(samples)-1].T)), 2*time.Minute, "at %s", time.Since(testkit.Epoch))
	}
}

func TestARecordingRuleGoesOnWhileItsSenderLags(t *testing.T) {
	for name, c := range map[string]struct {
		expr string
		lag  time.Duration
		want string
	}{
		"within the query offset":    {`count_over_time(up[1m])`, 25 * time.Second, "12"},
		"beyond the query offset":    {`count_over_time(up[1m])`, 70 * time.Second, "12"},
		"within its own offset":      {`count_over_time(up[1m] offset 4m)`, 4 * time.Minute, "12"},
		"with a rarely sent series":  {`count(rare)`, 25 * time.Second, "1"},
		"with a series that ended":   {`max(churn)`, 25 * time.Second, "1"},
		"with an absent series":      {`up unless nothing`, 25 * time.Second, "1"},
		"through another group":      {`source`, 25 * time.Second, "1"},
		"with a selector of results": {`max({__name__=~"up|seen"})`, 25 * time.Second, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				lags := lagsFrom(5*time.Minute, c.lag)
				b.startRelay("up", 5*time.Second, lags)
				b.startRelay("rare", 4*time.Minute, lags)
				b.startRelay(`churn{i="1"}`, 5*time.Second, lags)
				b.startRelay(`churn{i="2"}`, 5*time.Second, func(now time.Duration) time.Duration { return min(now, 4*time.Minute) })
				b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: '`+c.expr+`'}`)+offsetGroup("other", `{record: source, expr: up}`))
				runUntil(5 * time.Minute)
				b.requireRecording("seen", 12*time.Minute)
				require.Equal(t, []string{c.want}, b.values("seen"))
			})
		})
	}
}

func TestOnlyTheRulesOfAnAbsentSenderWait(t *testing.T) {
	file := "groups:" + offsetGroup("g", `{record: quick, expr: 'count_over_time(up[1m])'}, {record: chained, expr: quick},
  {record: slow, expr: 'count_over_time(pushed[1m])'}, {record: negated, expr: 'absent_over_time(pushed[1m])'},
  {record: both, expr: quick + slow}`)
	for name, meanwhile := range map[string]func(*bed){"undisturbed": func(*bed) {}, "with a failover": (*bed).failOver} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.startRelay("up", 5*time.Second, lagsFrom(5*time.Minute, 25*time.Second))
				b.startRelay("pushed", 5*time.Second, lagsFrom(12*time.Minute, 25*time.Second))
				b.putFile("a", file)
				runUntil(5 * time.Minute)
				b.requireRecording("chained", 8*time.Minute)
				meanwhile(b)
				b.requireRecording("chained", 12*time.Minute)
				require.True(t, b.arrivals.Of("a", b.control.State().Tenant("a").GetIncarnation()).Gap.Lasts(time.Now()), "the tenant has no gap")
				b.requireRecording("both", 14*time.Minute)
				for name, want := range map[string]string{"quick": "12", "chained": "12", "slow": "12", "both": "24"} {
					require.Equal(t, []string{want}, b.values(name), name)
					require.InDelta(t, 3*14, len(b.samples(name)), 1, name)
				}
				require.Empty(t, b.samples("negated"))
			})
		})
	}
}

func TestARuleWaitsForASeriesThatBeginsInTheBacklog(t *testing.T) {
	withSender(t, groupEvery("20s", `{record: seen, expr: errors}`), func(t *testing.T, b *bed, s *sender) {
		s.setBehind(true)
		runUntil(6 * time.Minute)
		s.set("errors", 1)
		runUntil(10 * time.Minute)
		s.setBehind(false)
		runUntil(12 * time.Minute)
		require.GreaterOrEqual(t, len(b.samples("seen")), 3*6-3)
	})
}

func TestWaitingForASenderRaisesNoAlarm(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startRelay("up", 5*time.Second, lagsFrom(time.Hour, 0))
		b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: source}`)+offsetGroup("other", `{record: source, expr: up}`))
		for at := 8 * time.Minute; at < 20*time.Minute; at += 7 * time.Second {
			runUntil(at)
			require.Zero(t, b.ruler.Report().GetLateGroups(), "at %s", at)
			require.True(t, b.status("a").Late, "the list of groups shows the wait")
		}
	})
}

func TestALongSearchEndsTheWaitAndDelaysNoAlert(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startRelay("up", 5*time.Second, lagsFrom(5*time.Minute, 25*time.Second))
		b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: up}, {alert: A, expr: vector(1)}`))
		runUntil(5 * time.Minute)
		var last time.Time
		b.intercept(func(c call) error {
			if c.query == "vector(1)" {
				assert.True(t, last.IsZero() || time.Since(last) <= 20*time.Second+searchWait)
				last = time.Now()
			}
			if _, isSearch := c.ctx.Deadline(); isSearch && c.kind == "select" {
				return sleep(c.ctx, 20*time.Second, nil)
			}
			return nil
		})
		b.requireRecording("seen", 12*time.Minute)
	})
}
