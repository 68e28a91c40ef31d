package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestTheAcceptedLossOfARecoveryCoversLaterTenants(t *testing.T) {
	now := time.Now()
	clock := func() time.Time { return now }
	c := statetest.New(t, clock, nil)
	c.Join("n2")
	c.PutTenant("first")
	// An earlier loss makes the status judge the only tenant individually.
	c.Apply(&clusterpb.AcceptLoss{Losses: []*clusterpb.AcceptedLoss{{Tenant: "first", Store: 1}}})
	known := c.State()
	recovery := statetest.Command(&clusterpb.RecoverCluster{Node: "n1", Known: known.Revision(), KnownMs: now.UnixMilli()})
	recovery.TimeMs = now.UnixMilli()
	recovered, result := known.Apply(known.Revision()+state.RevisionGap, recovery)
	require.Nil(t, result.Refusal)
	c = statetest.From(t, clock, recovered)
	c.Apply(&clusterpb.RemoveMember{Name: "n2", Force: true})
	status := func() *Coverage { return CoverageOf(c.State(), healthsOf(c.State()), now.UnixMilli()) }
	require.NotEmpty(t, status().Of(Lost))

	c.Apply(&clusterpb.AcceptLoss{Losses: status().Losses()})
	now = now.Add(72 * time.Hour)
	c.PutTenant("later")
	require.Empty(t, status().Of(Lost))
	require.NotEmpty(t, status().Of(Accepted))
}
