package ruler

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestARuleWaitsForANewSeriesOfTheSenderThatRetriesLast(t *testing.T) {
	withSender(t, groupEvery("20s", `{record: seen, expr: sum(errors)}`), func(t *testing.T, b *bed, first *sender) {
		second := b.startSender(map[string]float64{`up{i="2"}`: 1})
		runUntil(7 * time.Minute)
		first.setBehind(true)
		second.setBehind(true)
		runUntil(8 * time.Minute)
		second.set("errors", 1)
		runUntil(12 * time.Minute)
		first.setBehind(false)
		time.Sleep(30 * time.Second)
		second.setBehind(false)
		runUntil(15 * time.Minute)
		require.GreaterOrEqual(t, len(b.samples("seen")), 3*7-3)
	})
}

// One sender's shards deliver the backlog at different speeds. The slower shard has a pod that started in the outage.
func TestARuleWaitsForANewSeriesWhoseBacklogIsArriving(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startRelay(`up{i="1"}`, 10*time.Second, func(now time.Duration) time.Duration {
			return min(now, 5*time.Minute+max(now-12*time.Minute, 0)*10)
		})
		b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: 'sum(count_over_time(up[10s]))'}`))
		runUntil(12 * time.Minute)
		for at := 5*time.Minute + 10*time.Second; at < 16*time.Minute; at += 10 * time.Second {
			runUntil(max(at, 12*time.Minute+(at-5*time.Minute-10*time.Second)/7))
			ms := testkit.Epoch.Add(at).UnixMilli()
			b.add(promql.Sample{Metric: labels.FromStrings("__name__", "up", "i", "2"), T: ms, F: 1})
			b.arrivals.Stored("a", ms)
		}
		require.Equal(t, []string{"1", "2"}, b.values("seen"))
	})
}

func TestARuleWaitsForSentSeriesOfAMetricThatIsAlsoRecorded(t *testing.T) {
	for name, other := range map[string]string{
		"a constant":   `{record: requests, expr: vector(0), labels: {site: none}}`,
		"a total":      `{record: requests, expr: 'sum(requests{site!="all"})', labels: {site: all}}`,
		"another site": `{record: requests, expr: sum(up), labels: {site: central}}`,
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.startRelay("up", 5*time.Second, lagsFrom(9*time.Minute+30*time.Second, 0))
				b.startRelay(`target_info{site="edge"}`, 5*time.Second, lagsFrom(10*time.Minute, 0))
				b.startRelay(`requests{site="edge"}`, 5*time.Second, lagsFrom(10*time.Minute, 0))
				b.putFile("a", "groups:"+offsetGroup("g", other+`, {record: seen, expr: 'count_over_time(requests{site="edge"}[1m])'}`))
				runUntil(13 * time.Minute)
				require.Equal(t, []string{"12"}, b.values("seen"))
			})
		})
	}
}

func TestARuleGoesOnWhileAnUnrelatedRuleOfItsSourceGroupWaits(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startRelay("up", 5*time.Second, lagsFrom(5*time.Minute, 25*time.Second))
		b.startRelay("pushed", 5*time.Second, lagsFrom(time.Hour, 0))
		b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: quick}`)+
			offsetGroup("other", `{record: quick, expr: up}, {record: slow, expr: pushed}`))
		runUntil(9 * time.Minute)
		b.requireRecording("quick", 10*time.Minute)
		b.requireRecording("seen", 11*time.Minute)
	})
}

func TestARuleGoesOnWithoutASeriesThatEndedBeforeTheGap(t *testing.T) {
	for name, fill := range map[string]func(*bed){
		"the only one of its selector": func(b *bed) { b.fill("batch", 0, 3*time.Minute+30*time.Second, 1) },
		"after an earlier pause": func(b *bed) {
			b.fill(`up{i="2"}`, -4*time.Minute, -3*time.Minute, 1)
			b.fill(`up{i="2"}`, time.Minute, 2*time.Minute, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.startRelay("up", 5*time.Second, lagsFrom(5*time.Minute, 25*time.Second))
				fill(b)
				b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: max(up or batch)}`))
				runUntil(5 * time.Minute)
				b.requireRecording("seen", 15*time.Minute)
			})
		})
	}
}

func TestSlowSearchesForInputsDoNotDelayAlerts(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.startRelay("up", 5*time.Second, lagsFrom(5*time.Minute, 25*time.Second))
		b.putFile("a", "groups:"+offsetGroup("g", `{record: seen, expr: source}, {alert: A, expr: vector(1)}`)+
			offsetGroup("other", `{record: source, expr: up}`))
		runUntil(5 * time.Minute)
		evaluated := make(chan time.Time, 100)
		b.intercept(func(c call) error {
			if c.query == "vector(1)" {
				evaluated <- time.Now()
			}
			if c.kind == "select" {
				return sleep(c.ctx, 3*time.Second, nil)
			}
			return nil
		})
		runUntil(10 * time.Minute)
		var worst time.Duration
		for due := <-evaluated; len(evaluated) > 0; {
			due = due.Add(20 * time.Second)
			worst = max(worst, (<-evaluated).Sub(due))
		}
		require.LessOrEqual(t, worst, maxSearch)
	})
}
