package health

import (
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
)

// After all machines lose power, the nodes send heartbeats within seconds but replay their WALs for
// minutes. During the replay a node serves no queries and cannot report which samples it is
// missing.
func TestANodeThatReadsItsLogsCountsAsStopped(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.now += 10 * state.Day
	all := k.healths()
	for _, h := range all {
		h.Report.Ready = true
	}
	if got := FailureTolerance(k.state, all, k.now); got != 1 {
		t.Fatalf("%d may fail", got)
	}
	all[2].Report.Ready, all[2].Report.Replaying = false, true
	if got := FailureTolerance(k.state, all, k.now); got != 0 {
		t.Errorf("%d more may fail while %s reads its logs", got, all[2].GetReport().GetNode())
	}
}
