package clusterstatus

import (
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// localView is a node that panics in every method that needs another member.
type localView struct {
	Node
	st     *state.State
	leader string
	health *clusterpb.Health
}

func (v localView) State() *state.State         { return v.st }
func (v localView) Leader() (string, bool)      { return v.leader, v.leader != "" }
func (v localView) Health() []*clusterpb.Health { return []*clusterpb.Health{v.health} }
func (localView) Time() time.Time               { return time.Now() }

func TestProblemsAreExportedByKind(t *testing.T) {
	st := statetest.New(t, time.Now, nil).State()
	failBucket := func(d time.Duration) func(*localView) {
		return func(v *localView) {
			v.health.Report.HasBucket = true
			v.health.Report.BucketError = "refused"
			v.health.Report.BucketFailingMs = d.Milliseconds()
		}
	}
	for name, c := range map[string]struct {
		change func(*localView)
		want   []string
	}{
		"healthy":        {func(*localView) {}, nil},
		"no cluster":     {func(v *localView) { *v = localView{st: state.EmptyState()} }, nil},
		"only a warning": {failBucket(time.Second), nil},
		"bucket":         {failBucket(bucketGracePeriod), []string{"bucket"}},
		"no leader":      {func(v *localView) { v.leader = "" }, []string{"leader"}},
		"dead node":      {func(v *localView) { v.health.LastContactMs = 60_000 }, []string{"leader", "node_down", "writes"}},
	} {
		t.Run(name, func(t *testing.T) {
			view := localView{st: st, leader: "n1", health: &clusterpb.Health{Role: "leader", Report: &clusterpb.Report{Node: "n1", Ready: true}}}
			c.change(&view)
			reg := prometheus.NewPedanticRegistry()
			reg.MustRegister(NewProblemCollector("n1", view))
			families, err := reg.Gather()
			require.NoError(t, err)
			require.Len(t, families[1].GetMetric(), 13)
			var got []string
			for _, m := range families[1].GetMetric() {
				for range int(m.GetGauge().GetValue()) {
					got = append(got, m.GetLabel()[0].GetValue())
				}
			}
			require.Equal(t, c.want, got)
		})
	}
}

func TestTheManualExplainsEachKindOfProblem(t *testing.T) {
	page, err := os.ReadFile("../../docs/runbooks.md")
	require.NoError(t, err)
	for label := range noProblems() {
		require.Contains(t, string(page), "\n| `"+label+"` | ")
	}
}

// slowView is a node whose status takes ten seconds.
type slowView struct{ localView }

func (*slowView) Time() time.Time {
	time.Sleep(10 * time.Second)
	return time.Now()
}

func TestSlowProblemCountsAreCachedForAtMostAMinute(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		view := &slowView{localView{st: statetest.New(t, time.Now, nil).State(), health: &clusterpb.Health{Role: "leader", Report: &clusterpb.Report{Node: "n1"}}}}
		c := problemCollector{name: "n1", node: view}
		require.Equal(t, 1, c.counts.Get(c.count)["leader"].all)
		view.leader = "n1"
		require.Equal(t, 1, c.counts.Get(c.count)["leader"].all)
		time.Sleep(time.Minute)
		require.Zero(t, c.counts.Get(c.count)["leader"].all)
	})
}

func TestMissingReplicasAreCriticalUnlessARepairProgresses(t *testing.T) {
	fetching := NodeStatus{Repair: &Repair{}}
	blocked := NodeStatus{Repair: &Repair{HeldUpBy: "the disk is full"}}
	for name, c := range map[string]struct {
		status   Status
		critical bool
	}{
		"fetching":               {Status{Nodes: []NodeStatus{{}, fetching}}, false},
		"paused for maintenance": {Status{Maintenance: true}, false},
		"waiting for a node":     {Status{Alarms: []Alarm{{Kind: "node_down"}}}, false},
		"never started":          {Status{Nodes: []NodeStatus{{}, {Repair: &Repair{State: "pending"}}}}, true},
		"one of two is blocked":  {Status{Nodes: []NodeStatus{fetching, blocked}}, true},
		"blocked in maintenance": {Status{Nodes: []NodeStatus{blocked}, Maintenance: true}, true},
	} {
		require.Equal(t, c.critical, c.status.isCritical(Alarm{kind: alarmRepairing}, nil), name)
	}
}
