package ruler

import (
	"errors"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

const chainedRules = `{record: clock, expr: time()}, {alert: Late, expr: 'clock - min_over_time(clock[1h]) > 290', for: 1m}, {record: copy, expr: clock}`

func TestAlertsDoNotWaitForWrites(t *testing.T) {
	for name, write := range map[string]func(call) error{
		"failing":    func(call) error { return errors.New("throttled") },
		"timing out": func(c call) error { return errors.Join(errors.New("timeout"), sleep(c.ctx, 5*time.Second, nil)) },
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.putRules("a", chainedRules)
				runUntil(2 * time.Minute)
				b.intercept(func(c call) error {
					if c.kind == "write" {
						return write(c)
					}
					return nil
				})
				runUntil(30 * time.Minute)
				requireBetween(t, b.firstSent("Late", false), 6*time.Minute, 7*time.Minute+10*time.Second)
				require.Len(t, b.samples(CheckpointMetric), 2)
				require.EqualValues(t, 1, b.ruler.Report().GetLateGroups())
				b.fail()
				runUntil(36 * time.Minute)
				b.requireFiring("Late")
				b.requireWhole("clock", time.Minute)
				require.Equal(t, b.values("clock"), b.values("copy"))
				require.Len(t, b.samples(forStateMetric), 36-5)
			})
		})
	}
}

func TestTheNextOwnerRepeatsUnwrittenResults(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", chainedRules)
		b.intercept(func(c call) error {
			if c.kind == "write" && c.samples[0].Metric.Has("alertname") {
				return errors.New("throttled")
			}
			return nil
		})
		runUntil(15 * time.Minute)
		b.requireWhole("clock", time.Minute) // existing series are still written
		b.failOver()
		runUntil(22 * time.Minute)
		b.requireFiring("Late")
		b.fail()
		runUntil(28 * time.Minute)
		b.requireWhole("copy", time.Minute)
		require.Len(t, b.samples(forStateMetric), 28-5)
	})
}

func TestUnwrittenResultsAreBounded(t *testing.T) {
	for bytes, end := range map[int64]time.Duration{0: 70 * time.Minute, 64 << 10: 20 * time.Minute} {
		withBed(t, func(t *testing.T, b *bed) {
			b.memoryBytes = bytes
			b.failOver()
			b.putRules("a", steadyRules)
			b.fail("write")
			runUntil(5 * time.Minute)
			require.Zero(t, testutil.ToFloat64(b.ruler.metrics.dropped))
			runUntil(end)
			require.Positive(t, testutil.ToFloat64(b.ruler.metrics.dropped))
			require.Contains(t, b.status("a").Warning, "dropped")
			b.fail()
			runUntil(end + time.Minute)
			b.requireFiring("Always")
			require.Empty(t, b.ruler.outboxMemory.tenants)
		})
	}
}
