package ruler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const lateRules = `groups:
- name: g
  interval: 20s
  rules:
  - {record: seen, expr: 'count_over_time(up{i="1"}[1m])'}
  - {record: best, expr: 'max_over_time(up[1m])'}
  - {alert: Down, expr: 'max_over_time(up[1m]) == 0', for: 1m}
  - {alert: Plain, expr: up == 0}
  - {alert: Count, expr: 'sum(count_over_time(up{i="1"}[2m])) > 10'}
  - {alert: Renamed, expr: 'label_replace(up == 0, "i", "host$1", "i", "(.*)")'}
  - {alert: Recorded, expr: best == 0, for: 1m}
  - {alert: Slow, expr: 'max_over_time(up[1m]) == 0', for: 9m}
  - {alert: Absent, expr: 'absent_over_time(up[1m])'}
- name: other
  interval: 30s
  rules:
  - {record: chained, expr: seen}
  - {alert: Across, expr: best == 0, for: 1m}
`

var heldAlerts = []string{"Down", "Plain", "Count", "Renamed", "Recorded", "Across"}

func TestLateSamplesResolveNoAlertAndLeaveNoGap(t *testing.T) {
	for name, disturb := range map[string]func(*bed){
		"on one owner":    func(*bed) {},
		"with a failover": (*bed).failOver,
		"with a change": func(b *bed) {
			b.putFile("a", strings.Replace(lateRules, "  - {alert: Plain", "  - {alert: New, expr: none}\n  - {alert: Plain", 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSender(t, lateRules, func(t *testing.T, b *bed, s *sender) {
				s.setBehind(true)
				runUntil(11 * time.Minute)
				disturb(b)
				runUntil(16 * time.Minute)
				require.Contains(t, b.status("a").Delay, "6 alerts are held")
				require.Contains(t, b.status("a").Delay, "no sender has been current")
				require.Empty(t, b.notifications("Slow"), "a held alert has fired")
				requireBetween(t, b.firstSent("Absent", false), 6*time.Minute, 7*time.Minute)
				s.setBehind(false)
				runUntil(19 * time.Minute)
				for _, alert := range heldAlerts {
					b.requireFiring(alert)
				}
				requireBetween(t, b.firstSent("Slow", false), 16*time.Minute, 17*time.Minute)
				requireBetween(t, b.firstSent("Absent", true), 16*time.Minute, 17*time.Minute)
				require.Len(t, b.values(`ALERTS_FOR_STATE{alertname="Slow"}`), 1)
				b.requireWhole("seen", 20*time.Second)
				require.Equal(t, []string{"6"}, b.values("seen"))
				require.Equal(t, []string{"6"}, b.values("chained"))
				require.GreaterOrEqual(t, len(b.samples("chained")), 2*19-1)
				require.Empty(t, b.status("a").Delay)
			})
		})
	}
}

func TestASenderThatStopsForGoodEndsTheWaiting(t *testing.T) {
	for wait, end := range map[time.Duration]time.Duration{0: 6 * time.Minute, 15 * time.Minute: 20 * time.Minute} {
		withSender(t, lateRules, func(t *testing.T, b *bed, s *sender) {
			b.setMaxSampleWait(wait)
			s.setBehind(true)
			runUntil(end + time.Minute)
			requireBetween(t, b.firstSent("Down", true), end, end+time.Minute)
			requireBetween(t, b.firstSent("Absent", false), 6*time.Minute, 7*time.Minute)
			require.Contains(t, b.values("seen"), "stale")
			require.Empty(t, b.notifications("Slow"))
			require.Empty(t, b.status("a").Delay)
		})
	}
}

func TestDeferredWritesHoldOnlyTheAlertsThatLackSamples(t *testing.T) {
	withSender(t, lateRules, func(t *testing.T, b *bed, current *sender) {
		late := b.startSender(map[string]float64{`up{i="2"}`: 0})
		runUntil(8 * time.Minute)
		late.change(func() { late.behind, late.deferred = true, true })
		runUntil(12 * time.Minute)
		current.set(`up{i="1"}`, 1)
		runUntil(14 * time.Minute)
		for _, name := range []string{"Down", "Recorded", "Across"} {
			require.Equal(t, []string{"1", "stale"}, b.values(`ALERTS{alertstate="firing", i="1", alertname="`+name+`"}`), name)
			require.Equal(t, []string{"1"}, b.values(`ALERTS{alertstate="firing", i="2", alertname="`+name+`"}`), name)
		}
		b.requireWhole("seen", 20*time.Second)
	})
}

func TestTheLastSampleBeforeAGapResolvesItsAlert(t *testing.T) {
	withSender(t, "groups: [{name: g, rules: [{alert: Down, expr: up == 0}]}]", func(t *testing.T, b *bed, s *sender) {
		for round := range 6 { // each phase between scrapes and evaluations
			s.set(`up{i="1"}`, 1)
			time.Sleep(11 * time.Second)
			s.setBehind(true)
			time.Sleep(2 * time.Minute)
			require.Len(t, b.values("ALERTS"), 2*(round+1))
			s.set(`up{i="1"}`, 0)
			s.setBehind(false)
			time.Sleep(5 * time.Minute)
		}
	})
}

func TestTheBacklogRestartsAPendingAlertButLostSamplesDoNot(t *testing.T) {
	for lost, fires := range map[bool]time.Duration{true: 12 * time.Minute, false: 19 * time.Minute} {
		withSender(t, lateRules, func(t *testing.T, b *bed, s *sender) {
			s.setBehind(true)
			runUntil(8 * time.Minute)
			s.set(`up{i="1"}`, 1)
			runUntil(9 * time.Minute)
			s.set(`up{i="1"}`, 0)
			runUntil(12 * time.Minute)
			if lost {
				s.change(func() { s.queue = nil })
			}
			s.setBehind(false)
			runUntil(21 * time.Minute)
			requireBetween(t, b.firstSent("Slow", false), fires, fires+time.Minute)
		})
	}
}

func TestGroupsResumeOnceAllSendersHaveCaughtUp(t *testing.T) {
	withSender(t, lateRules, func(t *testing.T, b *bed, slow *sender) {
		b.setMaxSampleWait(0)
		fast := b.startSender(map[string]float64{`up{i="2"}`: 1})
		runUntil(6 * time.Minute)
		b.fail("barrier")
		slow.setBehind(true)
		fast.setBehind(true)
		runUntil(12 * time.Minute)
		b.fail()
		fast.setBehind(false)
		runUntil(13 * time.Minute)
		require.Contains(t, b.status("a").Delay, "backlogs")
		slow.setBehind(false)
		runUntil(13*time.Minute + 20*time.Second)
		b.requireWhole("seen", 20*time.Second)
		b.requireFiring("Slow")
		require.Empty(t, b.notifications("Absent"))
	})
}

func TestMovedRulesKeepTheirAlerts(t *testing.T) {
	const alerts = `{alert: Down, expr: 'max_over_time(up[1m]) == 0', for: 3m}, {alert: Slow, expr: up == 0, for: 1h}`
	const before = "groups: [{name: g, rules: [" + alerts + "]}, {name: kept, rules: []}]"
	const renamed = "groups: [{name: renamed, rules: [" + alerts + "]}]"
	for name, files := range map[string][]string{
		"renamed":          {renamed},
		"to another group": {"groups: [{name: g, rules: []}, {name: kept, rules: [" + alerts + "]}]"},
		"deleted first":    {"groups: [{name: kept, rules: []}]", renamed},
		"created first":    {"groups: [{name: g, rules: [" + alerts + "]}, {name: renamed, rules: [" + alerts + "]}]", renamed},
	} {
		for _, behind := range []bool{false, true} {
			t.Run(fmt.Sprint(name, behind), func(t *testing.T) {
				withSender(t, before, func(t *testing.T, b *bed, s *sender) {
					s.setBehind(behind)
					runUntil(8 * time.Minute)
					for _, file := range files {
						b.putFile("a", file)
						time.Sleep(30 * time.Second)
					}
					runUntil(15 * time.Minute)
					for _, alert := range []string{"Down", "Slow"} {
						starts := slices.DeleteFunc(b.values(`ALERTS_FOR_STATE{alertname="`+alert+`"}`), func(v string) bool { return v == "stale" })
						require.Len(t, slices.Compact(starts), 1, alert)
					}
					sent := b.notifications("Down")
					require.Zero(t, b.firstSent("Down", true))
					require.Less(t, time.Now(), sent[len(sent)-1].ValidUntil)
				})
			})
		}
	}
}
