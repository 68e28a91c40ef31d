package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func problemsOf(c *Coverage) (out []string) {
	for _, f := range c.Findings {
		if f.IsProblem() {
			out = append(out, f.String())
		}
	}
	return out
}

func keepersAt(t *testing.T, rf uint32, nodes int) *custodianCluster {
	k := &custodianCluster{history: newHistory(t), lacks: map[ring.Store]map[uint32]int64{}}
	k.do(initCommand("n1", rf))
	for i := 2; i <= nodes; i++ {
		k.add(fmt.Sprint("n", i))
	}
	return k
}

func (k *custodianCluster) withGaps(gaps map[string][]ring.Period) []*clusterpb.Health {
	all := k.healths()
	for _, h := range all {
		for _, p := range gaps[h.GetReport().GetNode()] {
			h.Report.Gaps = append(h.Report.Gaps, &clusterpb.Gap{Ring: k.state.Ring(state.DefaultRing).Spec.GetId(), BeginMs: p.Begin, EndMs: p.End})
		}
	}
	return all
}

// The ring had a replication factor of 1 before its only tenant was created. n1's disk is replaced
// and has not been rebuilt yet.
func TestAnOldEpochDoesNotHideARebuild(t *testing.T) {
	for _, rf := range []uint32{3, 1} {
		t.Run(fmt.Sprint("first RF ", rf), func(t *testing.T) {
			k := keepersAt(t, rf, 3)
			if rf != 3 {
				k.do(&clusterpb.PutRing{Name: state.DefaultRing, Tenants: []string{"*"}, ReplicationFactor: 3})
				k.spread(state.DefaultRing)
			}
			k.now += 3 * state.Day
			k.do(&clusterpb.PutTenant{Id: "acme"})
			k.now += 3 * state.Day
			k.replace("n1")
			k.spread(state.DefaultRing)
			c := CoverageOf(k.state, k.healths(), k.now)
			require.NotEmpty(t, problemsOf(c), "HEALTHY before the rebuild has begun: %v", c.Findings)
		})
	}
}

// Nodes n1 and n2 lose one hour of samples, and an operator accepts the loss. Five days later n1's
// disk is replaced, and the loss of the same hour is accepted again.
func TestAnAcceptedHourDoesNotHideARebuild(t *testing.T) {
	k := keepersAt(t, 3, 3)
	k.do(&clusterpb.PutTenant{Id: "acme"})
	k.now += 3 * state.Day
	old := []ring.Period{{Begin: k.now - hour, End: k.now}}
	k.do(&clusterpb.AcceptLoss{Losses: CoverageOf(k.state, k.withGaps(map[string][]ring.Period{"n1": old, "n2": old}), k.now).Losses()})
	k.now += 5 * state.Day
	k.replace("n1")
	k.spread(state.DefaultRing)
	status := func() *Coverage { return CoverageOf(k.state, k.withGaps(map[string][]ring.Period{"n2": old}), k.now) }
	k.do(&clusterpb.AcceptLoss{Losses: status().Losses()})
	c := status()
	if c.repairNeeding(k.state.Member("n3")) == nil {
		t.Error("n3 may be drained")
	}
	require.NotEmpty(t, problemsOf(c), "HEALTHY before the rebuild of eight days has begun: %v", c.Findings)
}

// An operator has accepted a data loss on n1 and n2. Node n1 is then removed gracefully, and its
// surviving samples are copied to other stores. The loss must still count as accepted.
func TestAnAcceptanceSurvivesAnOrderlyRemoval(t *testing.T) {
	k := keepersAt(t, 3, 4)
	k.do(&clusterpb.PutTenant{Id: "acme"})
	k.now += 3 * state.Day
	gap := []ring.Period{{Begin: k.now - hour, End: k.now}}
	gaps := map[string][]ring.Period{"n1": gap, "n2": gap}
	k.do(&clusterpb.AcceptLoss{Losses: CoverageOf(k.state, k.withGaps(gaps), k.now).Losses()})
	require.Empty(t, problemsOf(CoverageOf(k.state, k.withGaps(gaps), k.now)))
	k.now += state.Day
	k.remove("n1")
	all := k.withGaps(gaps)
	for _, h := range all {
		for _, w := range h.GetReport().GetWatermarks() {
			w.Gaps = []*clusterpb.Gap{{BeginMs: gap[0].Begin, EndMs: gap[0].End, Salvaged: true}}
		}
	}
	require.NotEmpty(t, CoverageOf(k.state, all, k.now).Of(Accepted))
	require.Empty(t, problemsOf(CoverageOf(k.state, all, k.now)))
}

// Thirty tenants with UUID-length IDs each lose a block on the node that has the only replica.
// Another tenant has lost nothing and must not be reported as affected.
func TestManyGapsDoNotNameAnotherTenant(t *testing.T) {
	k := keepersAt(t, 1, 1)
	for i := range 30 {
		k.do(&clusterpb.PutTenant{Id: fmt.Sprintf("%036d", i)})
	}
	k.do(&clusterpb.PutTenant{Id: "whole"})
	k.now += 3 * state.Day
	all := k.healths()
	all[0].Report.Gaps = coverage.Report(k.state, k.now, func(t *clusterpb.Tenant) []coverage.Gap {
		if t.GetId() == "whole" {
			return nil
		}
		return []coverage.Gap{{Period: ring.Period{Begin: k.now - hour, End: k.now}}}
	})
	require.False(t, names(CoverageOf(k.state, all, k.now), "whole", coverage.Always, Lost), "the status says that its queries get 503")
}
