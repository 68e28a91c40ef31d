package rules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/ruler"
)

func TestADelayHasCausesInAnyWording(t *testing.T) {
	causes := func(s groupState) cause.Set {
		s.Running = true
		g := &Group{definition: ruler.Definition{}}
		g.setState(s)
		return g.state.DelayCauses
	}
	current := func(s ruler.GroupStatus) cause.Set {
		return causes(groupState{Delay: s.Delay, DelayCauses: delayCauses(s)})
	}
	both := cause.Set{cause.AlertsHeld, cause.RecordingWaits}
	require.Equal(t, both, current(ruler.GroupStatus{Delay: "another wording", AlertsHeld: true, RecordingWaits: true}))
	require.Equal(t, cause.Set{cause.Other}, current(ruler.GroupStatus{Delay: `waiting for the results of group "held, because"`}))
	require.Empty(t, current(ruler.GroupStatus{}))
}
