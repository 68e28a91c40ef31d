package demo

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

func TestWatcherReportsAFailureAndItsRepair(t *testing.T) {
	w := newWatcher(fleet.Status{Outlook: "tolerant"}, "restart")
	for _, step := range []struct {
		what             string
		running, healthy bool
		outlook          string
		repair           *fleet.Repair
		want             []string
	}{
		{"nothing happens", true, true, "tolerant", nil, nil},
		{"the node is killed", false, true, "tolerant", nil, []string{"n3 is down. Start it again with: restart"}},
		{"the leader has not noticed", false, true, "exposed", &fleet.Repair{State: "pending", Text: "starts soon"}, []string{"exposed"}},
		{"the leader has noticed", false, false, "exposed", &fleet.Repair{State: "away", Text: "when it returns"}, []string{"when it returns"}},
		{"the node is back", true, true, "tolerant", &fleet.Repair{State: "fetching", Text: "0%"}, []string{"tolerant", "0%"}},
		{"no progress", true, true, "tolerant", &fleet.Repair{State: "fetching", Text: "0%"}, nil},
		{"the other nodes are silent", true, false, "tolerant", nil, nil},
		{"the repair ends", true, true, "tolerant", nil, []string{"the repair of n3 has ended: it has the samples that it missed"}},
		{"nothing happens again", true, true, "tolerant", nil, nil},
	} {
		st := fleet.Status{Healthy: step.healthy, Outlook: step.outlook, Nodes: []fleet.Member{{Name: "n3", Repair: step.repair}}}
		require.Equal(t, step.want, append(w.process("n3", step.running), w.status(st)...), step.what)
	}
}
