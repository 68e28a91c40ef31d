package leader

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

func TestAssignmentsWaitBrieflyForTheLastEpochsOfAMove(t *testing.T) {
	f := newTestFacts(t, "n2")
	r := f.st.Ring(state.DefaultRing)
	require.False(t, awaitsMove(r, f.now.UnixMilli(), longMove))

	may := map[ring.Store]bool{state.StoreOf(f.st.Member("n2").GetStore()): true}
	f.apply(state.MoveCommand(r, state.NextMoveSteps(f.st, r, state.PlanSlots(r, f.st.Eligible(r)), may)))
	r = f.st.Ring(state.DefaultRing)
	require.False(t, state.IsMoveRunning(r.Spec.GetMove()))
	require.True(t, awaitsMove(r, f.now.UnixMilli(), longMove))
	require.False(t, awaitsMove(r, f.now.Add(maxCloseWait).UnixMilli(), longMove), "the epochs may stay open for long")
	require.False(t, awaitsMove(r, f.now.Add(-time.Hour).UnixMilli(), longMove), "the clock was ahead at the move")
}

func TestAssignmentsWaitForTheFirstHeartbeatOfAJoiningNode(t *testing.T) {
	f := newTestFacts(t, "n2")
	require.False(t, awaitsJoin(f.Facts, f.now.UnixMilli()))
	f.join("n3")
	require.True(t, awaitsJoin(f.Facts, f.now.UnixMilli()))
	require.False(t, awaitsJoin(f.Facts, f.now.Add(stalledMove).UnixMilli()), "n3 stays silent")
	f.reports("n3", nil)
	require.True(t, awaitsJoin(f.Facts, f.now.Add(stalledMove).UnixMilli()))
	require.False(t, awaitsJoin(f.Facts, f.now.Add(longMove).UnixMilli()))
}
