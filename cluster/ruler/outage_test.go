package ruler

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const steadyRules = `{record: clock, expr: time()}, {alert: Always, expr: vector(1), for: 1m}`

func TestAnOutageLeavesNoGapAndResolvesNoAlert(t *testing.T) {
	for _, kinds := range [][]string{{"barrier"}, {"write"}, {"query", "select", "check"}} {
		t.Run(kinds[0], func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.fill("up", 0, 4*time.Minute, 1)
				b.putRules("a", steadyRules+`, {alert: Absent, expr: 'absent_over_time(up[1m])'}, {record: seen, expr: 'count_over_time(up[1m])'}`)
				runUntil(3 * time.Minute)
				b.fail(kinds...)
				runUntil(11 * time.Minute)
				require.Contains(t, b.status("a").Delay, "no quorum")
				require.EqualValues(t, 1, b.ruler.Report().GetLateGroups())
				require.Len(t, b.samples("clock"), 3)
				b.fail()
				runUntil(15 * time.Minute)
				require.Contains(t, b.status("a").Delay, "backlogs")
				b.fill("up", 4*time.Minute, 17*time.Minute, 1)
				runUntil(17 * time.Minute)
				b.requireWhole("clock", time.Minute)
				b.requireFiring("Always")
				b.requireWhole("seen", time.Minute)
				// Alerts do not wait for writes, so the absence is reported while samples are readable.
				require.Equal(t, kinds[0] == "write", len(b.samples(`ALERTS{alertname="Absent"}`)) > 0)
				require.Empty(t, b.status("a").Delay)
				require.False(t, b.status("a").Late)
			})
		})
	}
}

func TestBarriersAreFewInNormalOperationAndInAnOutage(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", steadyRules+", {record: chained, expr: clock}")
		var barriers atomic.Int64
		b.intercept(func(c call) error {
			if c.kind == "barrier" {
				barriers.Add(1)
			}
			if c.kind == "query" && time.Since(testkit.Epoch) > 5*time.Minute { // as if members had no memory for it
				return ErrUnavailable
			}
			return nil
		})
		runUntil(5 * time.Minute)
		require.EqualValues(t, 5, barriers.Swap(0))
		runUntil(15 * time.Minute)
		require.Less(t, barriers.Load(), int64(300))
		b.fail()
		runUntil(16 * time.Minute)
		b.requireWhole("chained", time.Minute)
	})
}

func TestAlertsAreResentForFifteenMinutesWithoutAnEvaluation(t *testing.T) {
	for _, kind := range []string{"barrier", "query"} {
		t.Run(kind, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.putRules("a", steadyRules)
				runUntil(3 * time.Minute)
				b.intercept(func(c call) error {
					if c.kind == kind {
						return errors.New("broken")
					}
					return nil
				})
				runUntil(19 * time.Minute)
				b.requireFiring("Always")
				sent := b.notifications("Always")
				runUntil(30 * time.Minute)
				require.Len(t, b.notifications("Always"), len(sent))
			})
		})
	}
}

func TestCatchUpCoversAnHourAndSendsOnlyTheFinalState(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.fill("blip", 50*time.Minute, 52*time.Minute, 1)
		b.putRules("a", steadyRules+", {alert: Blip, expr: blip}")
		runUntil(3 * time.Minute)
		b.kill()
		runUntil(90 * time.Minute)
		b.startNext()
		runUntil(95 * time.Minute)
		require.Len(t, b.samples("clock"), 3+60)
		require.Contains(t, b.status("a").Delay, "skipped")
		require.Equal(t, []string{"1", "stale"}, b.values(`ALERTS{alertname="Blip"}`))
		require.Empty(t, b.notifications("Blip"))
		sent := b.notifications("Always")
		require.Len(t, sent, 2)
		require.Equal(t, sent[0].ActiveAt, sent[1].ActiveAt)
		require.Equal(t, 4*time.Minute, time.Until(sent[1].ValidUntil))
	})
}

// The groups read each other's results, so either would miss samples if it caught up first.
const mutualGroups = `groups:
- {name: one, rules: [{record: first, expr: vector(1)}, {alert: Second, expr: second, for: 1m}]}
- {name: two, rules: [{record: second, expr: vector(2)}, {alert: First, expr: first, for: 1m}]}`

func TestCatchUpWaitsForTheResultsOfOtherGroups(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putFile("a", mutualGroups)
		runUntil(5 * time.Minute)
		b.fail("barrier")
		runUntil(10 * time.Minute)
		b.fail()
		runUntil(16 * time.Minute)
		require.Equal(t, []string{"1"}, b.values(`ALERTS{alertstate="firing"}`))
		b.requireFiring("First")
		b.requireFiring("Second")
		b.requireWhole("first", time.Minute)
		b.requireWhole("second", time.Minute)
	})
}

func TestCatchUpDoesNotWaitForAStuckGroupForever(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putFile("a", mutualGroups)
		runUntil(5 * time.Minute)
		b.fail("barrier")
		runUntil(10 * time.Minute)
		b.intercept(func(c call) error {
			if c.query == "vector(2)" {
				return ErrUnavailable
			}
			return nil
		})
		runUntil(17 * time.Minute)
		require.Contains(t, b.status("a").Delay, `group "two"`)
		runUntil(21 * time.Minute)
		b.requireWhole("first", time.Minute)
		require.Empty(t, b.status("a").Delay)
	})
}

func TestAGroupThatRetriesInEveryStepStillNotifies(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var writes atomic.Int64
		b.intercept(func(c call) error {
			if c.kind == "write" && writes.Add(1)%2 == 1 {
				return errors.Join(errors.New("timeout"), sleep(c.ctx, 6*time.Second, nil))
			}
			return nil
		})
		b.putFile("a", "groups: [{name: g, interval: 10s, rules: ["+steadyRules+"]}]")
		runUntil(10 * time.Minute)
		b.requireFiring("Always")
	})
}

func TestAnUnavailableTemplateQueryDoesNotChangeAnAlert(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", `{alert: Always, expr: vector(1), labels: {size: '{{ query "vector(7)" | first | value }}'}}`)
		runUntil(2 * time.Minute)
		b.intercept(func(c call) error {
			if c.query == "vector(7)" && time.Since(testkit.Epoch) < 4*time.Minute {
				return ErrUnavailable
			}
			return nil
		})
		runUntil(7 * time.Minute)
		b.requireWhole(`ALERTS{size="7"}`, time.Minute)
		b.requireFiring("Always")
	})
}

func TestRemovingAnUnavailableRuleUnblocksItsGroup(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.intercept(func(c call) error {
			if c.query == "huge" {
				return ErrUnavailable
			}
			return nil
		})
		b.putRules("a", steadyRules+", {record: blocked, expr: huge}")
		runUntil(3 * time.Minute)
		require.Empty(t, b.samples(CheckpointMetric))
		b.putRules("a", steadyRules)
		runUntil(4 * time.Minute)
		b.requireWhole("clock", time.Minute)
	})
}

func TestTheGroupsOfASuspendedOrDeletedTenantStop(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.putRules("a", steadyRules)
		b.putRules("b", steadyRules)
		runUntil(3 * time.Minute)
		b.intercept(func(c call) error {
			t.Errorf("unexpected %s", c.kind)
			return fmt.Errorf("tenant %q is stopped", c.tenant)
		})
		b.apply(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_SUSPENDED})
		b.apply(&clusterpb.DeleteTenant{Id: "b"})
		runUntil(10 * time.Minute)
		require.Zero(t, b.ruler.Report().GetGroups())
		require.Len(t, b.notifications("Always"), 1)
		b.fail()
		b.apply(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_ACTIVE})
		runUntil(16 * time.Minute)
		b.requireWhole("clock", time.Minute)
	})
}

func TestTheWaitForBacklogsDoesNotStartOver(t *testing.T) {
	for name, disturb := range map[string]func(*bed){
		"the group returns to its owner": func(b *bed) {
			b.apply(&clusterpb.SetEvaluators{Nodes: []string{"n2"}})
			runUntil(11*time.Minute + 30*time.Second)
			b.apply(&clusterpb.SetEvaluators{Nodes: []string{"n1"}})
		},
		"a short second failure": func(b *bed) {
			runUntil(14 * time.Minute)
			b.fail("barrier")
			runUntil(15*time.Minute + 10*time.Second)
			b.fail()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(_ *testing.T, b *bed) {
				b.putRules("a", steadyRules)
				runUntil(3 * time.Minute)
				b.fail("barrier")
				runUntil(10 * time.Minute)
				b.fail()
				disturb(b)
				runUntil(16 * time.Minute)
				b.requireWhole("clock", time.Minute)
			})
		})
	}
}
