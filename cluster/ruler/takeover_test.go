package ruler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAFormerOwnerStopsAtItsNextBarrier(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", steadyRules)
		runUntil(3 * time.Minute)
		b.intercept(func(call) error {
			b.control.Apply(&clusterpb.SetEvaluators{Nodes: []string{"n2"}})
			b.intercept(nil)
			return nil
		})
		runUntil(6 * time.Minute)
		require.Len(t, b.samples("clock"), 3)
	})
}

func TestATakeoverWaitsUntilTheStoredStateIsReadable(t *testing.T) {
	withBed(t, func(_ *testing.T, b *bed) {
		b.putRules("a", steadyRules)
		runUntil(2 * time.Minute)
		b.fail("select")
		b.failOver()
		runUntil(4 * time.Minute)
		b.fail()
		runUntil(7 * time.Minute)
		b.requireWhole("clock", time.Minute)
		b.requireFiring("Always")
	})
}

func TestLateSamplesBeforeATakeoverDoNotRestartAnAlert(t *testing.T) {
	withBed(t, func(_ *testing.T, b *bed) {
		b.putRules("a", `{alert: Absent, expr: 'absent_over_time(up[1m])', for: 2m}`)
		runUntil(5 * time.Minute)
		b.fill("up", 0, 4*time.Minute+time.Second, 1) // visible to the last evaluation, but not to the next
		b.failOver()
		runUntil(10 * time.Minute)
		b.requireFiring("Absent")
	})
}

func TestLateSamplesBeforeATakeoverDoNotBackdateAnAlert(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.fill(`up{i="early"}`, 0, 10*time.Minute, 0)
		b.putRules("a", `{alert: Down, expr: up == 0, for: 2m}`)
		runUntil(5 * time.Minute)
		b.fill(`up{i="late"}`, 0, 10*time.Minute, 0)
		b.fill(`ALERTS_FOR_STATE{alertname="Down", i="late"}`, 0, 5*time.Minute, 1) // from a sender's own rule
		b.failOver()
		runUntil(8 * time.Minute)
		require.Len(t, b.samples(`ALERTS{i="late", alertstate="firing"}`), 1)
	})
}

func TestATakeoverEndsAnAlertThatLateSamplesHaveDisproved(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", `{alert: Absent, expr: 'absent_over_time(up[1m])', for: 2m}`)
		runUntil(5 * time.Minute)
		b.fill("up", 0, 19*time.Minute+time.Second, 1)
		b.failOver()
		runUntil(20 * time.Minute)
		b.failOver()
		runUntil(22 * time.Minute) // the alert is pending again, and must not continue its first period
		require.Len(t, b.samples(`ALERTS{alertstate="firing"}`), 3+1)
		require.Equal(t, []string{"1", "stale"}, b.values(`ALERTS{alertstate="firing"}`))
	})
}

func TestATakeoverKeepsTheAlertsOfAFailingRule(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.fill(`up{i="1"}`, 0, 20*time.Minute, 0)
		b.fill(`up{i="2"}`, 4*time.Minute, 8*time.Minute, 0)
		b.putRules("a", `{alert: Down, expr: up == 0, for: 1m, labels: {i: same}}`)
		runUntil(6 * time.Minute)
		b.failOver()
		require.Contains(t, b.status("a").Error, "same labelset")
		runUntil(16 * time.Minute)
		require.Empty(t, b.status("a").Error)
		b.requireFiring("Down")
	})
}

func TestAPartlyStoredStepKeepsItsValues(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.fill("up", 0, time.Minute, 1)
		b.putRules("a", `{record: copy, expr: up}, {record: low, expr: up < 2}, {record: chained, expr: copy}`)
		runUntil(2 * time.Minute)
		b.intercept(func(c call) error {
			if c.query == "copy" {
				b.kill()
			}
			return c.ctx.Err()
		})
		runUntil(3 * time.Minute)
		b.intercept(nil)
		b.fill("up", 2*time.Minute, 5*time.Minute, 2)
		b.startNext()
		runUntil(5 * time.Minute)
		b.requireWhole("chained", time.Minute)
		require.EqualValues(t, 1, b.samples("chained")[2].F)
		require.Equal(t, []string{"1", "2"}, b.values("copy"))
		require.Equal(t, []string{"1", "stale"}, b.values("low"))
	})
}
