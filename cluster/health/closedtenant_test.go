package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// n1 and n2 cannot open tenant z. Each also fails to open other tenants, which precede z in its
// heartbeat.
func TestATenantThatHeartbeatsCannotNameIsNotHealthy(t *testing.T) {
	for name, c := range map[string]struct {
		others int
		exact  bool
	}{
		"it is named":         {others: maxClosedCauses - 1, exact: true},
		"it has a short name": {others: maxClosedNames - 1, exact: true},
		"there are too many":  {others: 2 * maxClosedNames},
	} {
		t.Run(name, func(t *testing.T) {
			k := keepersAt(t, 3, 3)
			for _, id := range []string{"open", "z"} {
				k.do(&clusterpb.PutTenant{Id: id})
			}
			healths := k.healths()
			for n, h := range healths[:2] {
				require.Empty(t, problemsOf(CoverageOf(k.state, healths, k.now)), "%d nodes cannot open it", n)
				var closed []string
				for i := range c.others {
					closed = append(closed, fmt.Sprintf("a%d-%03d", n, i))
				}
				var part clusterpb.Report
				ReportClosed(&part, append(closed, "z"), func(int) string { return "input/output error" })
				require.Less(t, proto.Size(&part), 800)
				proto.Merge(h.GetReport(), &part)
			}
			found := CoverageOf(k.state, healths, k.now).Of(Unavailable)
			require.Len(t, found, 1)
			require.Contains(t, found[0].Tenants, "z")
			require.Equal(t, c.exact, len(found[0].Tenants) == 1, found[0].Tenants)
		})
	}
}

// Two nodes report that they cannot open tenant z. Both list the hash of its ID, but only n2 also
// lists the full ID and the error.
func TestAShortNameCountsForTheWritesOfAClosedTenant(t *testing.T) {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.PutTenant{Id: "z"})
	healths, cause := healthsOf(h.state), func(int) string { return "input/output error" }
	ReportClosed(healths[0].GetReport(), []string{"a", "b", "c", "d", "e", "z"}, cause)
	ReportClosed(healths[1].GetReport(), []string{"z"}, cause)
	got := ClosedTenants(h.state, healths)
	require.Len(t, got, 1)
	require.Equal(t, []string{"n1", "n2"}, got[0].Nodes)
}
