package admin

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestLocalReadsShareAPlanAndSeeEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := statetest.New(t, time.Now, nil)
		c.Join("n2")
		inRing := func() *state.Ring { return c.State().Ring("default") }
		id := inRing().Spec.GetId()
		c.Apply(&clusterpb.BeginMove{Ring: id, Cause: clusterpb.MoveCause_MOVE_JOIN, Nodes: []string{"n2"}})
		var p sharedPlans
		find := func() *clusterstatus.Move { m, _ := clusterstatus.MoveOf(c.State(), inRing(), p.plan, nil); return m }
		before := find()
		require.Equal(t, "n2 joined", before.Cause)
		require.Equal(t, 2, before.Left)

		// A slot placement is cached for a multiple of its computation time, which is zero on the
		// fake clock. Extend the cache entry's lifetime so that it does not expire immediately.
		kept := p.rings[id]
		kept.until = time.Now().Add(time.Minute)
		p.rings[id] = kept
		steps := ring.NextSteps(inRing().Table, kept.target, inRing().Quorum())
		_, err := c.Propose(t.Context(), state.MoveCommand(inRing(), steps[:1]))
		require.NoError(t, err)
		after := find()
		require.Equal(t, []int{1, 1, 50}, []int{after.Moved, after.Left, after.Percent})
		require.Same(t, &kept.target[0], &p.rings[id].target[0], "the slots were planned again")

		c.Join("n3")
		require.Equal(t, "n3", find().Gains[0].Node, "the plan is one without n3")
	})
}
