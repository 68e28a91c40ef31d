package notify

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// join adds or replaces a member. It has no Relay, so it would crash if it relayed a batch again.
func (f *fixture) join(name string, prefixes ...string) {
	sections := f.sectionsAt(prefixes...)
	f.t.Cleanup(sections.closeIdle)
	f.lock.Lock()
	defer f.lock.Unlock()
	f.members[name] = New(Config{Alertmanagers: sections, Now: time.Now})
}

func (f *fixture) memberNames() []string {
	f.lock.Lock()
	defer f.lock.Unlock()
	return slices.Sorted(maps.Keys(f.members))
}

func (f *fixture) relay(ctx context.Context, name string, sent Batch) (Receipt, error) {
	if name == "older" {
		return Receipt{}, errors.New("not supported")
	}
	ctx, cancel := context.WithTimeout(ctx, RelayTimeout)
	defer cancel()
	var received Batch
	raw, _ := json.Marshal(sent)
	assert.NoError(f.t, json.Unmarshal(raw, &received))
	f.lock.Lock()
	member := f.members[name]
	f.lock.Unlock()
	return member.Deliver(ctx, received), nil
}

func (f *fixture) setFault(prefix string) {
	f.lock.Lock()
	defer f.lock.Unlock()
	f.fault = prefix
}

// notify sends an alert that ends after the given time. 0 resolves it.
func (f *fixture) notify(name string, validity time.Duration) {
	f.Send("a", "up", []*rules.Alert{{Labels: labels.FromStrings("alertname", name), ValidUntil: time.Now().Add(validity)}})
}

func (f *fixture) got(prefix string) (all []string) {
	f.lock.Lock()
	defer f.lock.Unlock()
	for _, a := range f.received["secret"+prefix] {
		all = append(all, a.Name()+" "+string(a.Status()))
	}
	return all
}

func TestAlertsGoThroughTheOnlyMemberThatReachesTheAlertmanager(t *testing.T) {
	for _, own := range [][]string{nil, {"/down"}, {"/hang"}, {"/echo"}, {"/redirect"}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.use(own...)
			f.join("older")
			f.join("n2")
			f.join("n3", "/hang")
			f.join("n4", "/ok")
			f.notify("A", time.Hour)
			time.Sleep(relayAfter + time.Second)
			f.notify("A", 0)
			time.Sleep(time.Second)
			require.Equal(t, []string{"A firing", "A resolved"}, f.got("/ok"), own)

			f.join("n3", "/ok")
			f.join("n4", "/hang")
			f.notify("B", time.Hour)
			require.Empty(t, f.reportAfter(relayAfter+time.Second).Undelivered)
			f.requireCounts(3, 0)
		})
	}
}

func TestAMemberServesOnlyTheReplicasThatTheSenderMisses(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("/down", "/ok")
		f.join("n2", "/ok", "/down")
		f.notify("A", time.Hour)
		report := f.reportAfter(time.Minute)
		require.True(t, report.Undelivered[0].Partly)
		require.Empty(t, report.Unreachable)
		f.join("n2", "/ok", "/hang", "/second", "/third")
		require.Empty(t, f.reportAfter(time.Minute).Undelivered)
		for _, prefix := range []string{"/ok", "/second", "/third"} {
			require.Equal(t, []string{"A firing"}, f.got(prefix), prefix)
		}
		late := Batch{Section: DefaultSection, Deadline: time.Now().Add(-time.Minute)}
		require.Empty(t, f.Deliver(t.Context(), late), "clocks may differ")
		time.Sleep(time.Second)
		require.Contains(t, f.Deliver(t.Context(), late).Error, "after their deadline")
	})
}

func TestTheLatestNotificationsArriveAfterAnOutage(t *testing.T) {
	for _, own := range [][]string{nil, {"/flaky"}, {"/hang"}} {
		for _, fault := range []string{"/down", "/hang"} {
			for phase := range 4 {
				withFixture(t, func(t *testing.T, f *fixture) {
					f.use(own...)
					f.join("n2", "/flaky")
					f.setFault(fault)
					f.notify("Expired", time.Minute)
					for _, name := range []string{"Firing", "During", "After"} {
						f.notify(name, time.Hour)
					}
					time.Sleep(2 * time.Minute)
					f.notify("During", 0)
					time.Sleep(time.Duration(3*phase)*time.Second + 500*time.Millisecond)
					f.setFault("")
					f.notify("After", 0)
					require.Empty(t, f.reportAfter(20*time.Second).Undelivered, "%v %s %d", own, fault, phase)
					require.ElementsMatch(t, []string{"Firing firing", "During resolved", "After resolved"}, f.got("/flaky"))
				})
			}
		}
	}
}

func TestRetriesAreBoundedAndHoldBackNoNewAlert(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("/down")
		for i := range maxQueuedAlerts + 5 {
			f.notify(strconv.Itoa(i), time.Hour)
			if i == maxBatch {
				time.Sleep(time.Second)
			}
		}
		time.Sleep(time.Minute)
		f.use("/ok")
		f.notify("New", time.Hour)
		time.Sleep(time.Minute)
		f.requireCounts(maxQueuedAlerts+1, maxQueuedAlerts+5)
		f.notify("Poison", time.Hour)
		time.Sleep(time.Minute)
		f.notify("New", 0)
		time.Sleep(time.Second)
		f.requireCounts(maxQueuedAlerts+2, maxQueuedAlerts+6)
	})
}

func TestProbesFindAnOutageWithoutAlerts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.putRules("a", 0)
		f.putRules("b", 0)
		f.use("/hang")
		f.join("n2", "/flaky")
		require.Empty(t, f.reportAfter(time.Minute).Unreachable, "a cluster without alerting rules sends no probes")
		f.putRules("a", 1)
		u := f.reportAfter(10 * time.Minute).Unreachable[0]
		require.True(t, u.Relayed)
		require.False(t, u.Refused)
		require.Contains(t, u.Error, "cannot reach")

		f.setFault("/down")
		f.use("/echo")
		u = f.reportAfter(time.Minute).Unreachable[0]
		require.False(t, u.Relayed)
		require.True(t, u.Refused)
		require.InDelta(t, 60_000, u.FailingMs, 11_000, "the time with a relay does not count")
		require.Contains(t, u.Error, "401 Unauthorized: wrong password xxxxx in xxxxx é?")
		require.True(t, utf8.ValidString(u.Error))
		require.Less(t, len(u.Error), 500)

		f.use("/ok")
		require.Empty(t, f.reportAfter(2*probeEvery).Unreachable)
		f.requireCounts(0, 0)
	})
}

func TestATenantIsUndeliveredOnlyIfNoDefaultAlertmanagerGetsItsAlerts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("/down", "/flaky")
		f.notify("A", 4*time.Hour) // as a group with an interval of an hour sends it
		for range 60 {
			require.True(t, f.reportAfter(time.Minute).Undelivered[0].Partly)
			require.Zero(t, f.countUndelivered())
		}
		f.setFault("/down")
		f.notify("A", 4*time.Hour)
		time.Sleep(time.Minute)
		require.Equal(t, 1, f.countUndelivered())
		f.setFault("")
		time.Sleep(time.Minute)
		require.Zero(t, f.countUndelivered())

		f.use()
		f.notify("A", 4*time.Hour)
		time.Sleep(time.Minute)
		require.Equal(t, 1, f.countUndelivered(), "no Alertmanager is configured")
	})
}
