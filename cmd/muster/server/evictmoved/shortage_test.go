package evictmoved

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Copying can take hours. Moved series must not fill the memory meanwhile.
func TestANodeThatIsShortOfMemoryEvictsDuringABackfill(t *testing.T) {
	for name, c := range map[string]struct {
		report *clusterpb.Report
		want   [][]int
	}{
		"it refuses all writes": {&clusterpb.Report{Node: "n1", RefusesSamples: true, MemoryShortage: &clusterpb.MemoryShortage{LargestTenant: "a"}}, [][]int{{1}}},
		"it throttles a tenant": {&clusterpb.Report{Node: "n1", ThrottledTenants: []*clusterpb.ThrottledTenant{{Tenant: "a", Cause: "series"}}}, [][]int{{1}}},
		"it has enough memory":  {&clusterpb.Report{Node: "n1"}, nil},
		"another node is short": {&clusterpb.Report{Node: "n3", RefusesSamples: true, MemoryShortage: &clusterpb.MemoryShortage{}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.MoveSlot(1, "n2")
			f.closeEpochs()
			f.healths = []*clusterpb.Health{{Report: c.report}, {Report: &clusterpb.Report{Node: "n2", Repair: &clusterpb.Repair{Backfill: true}}}}
			require.Equal(t, c.want, f.evictions(f.evictor.cfg.QuietTime+time.Second))
		})
	}
}
