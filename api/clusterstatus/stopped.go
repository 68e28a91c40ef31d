package clusterstatus

import (
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
)

// addStoppedTenants warns about tenants that wrote steadily and have stopped. A node without a leader may only be
// missing the other nodes' writes.
func (o *Status) addStoppedTenants(lastWrites map[string]time.Time) {
	if len(lastWrites) == 0 || o.Local {
		return
	}
	tenants := slices.Sorted(maps.Keys(lastWrites))
	last := slices.MaxFunc(slices.Collect(maps.Values(lastWrites)), time.Time.Compare)
	next := []Step{{When: "if the senders have stopped for good", Command: "muster tenant suspend " + tenants[0]}}
	o.warn(alarmStoppedTenants, next, "the senders of %s have stopped, no sample has arrived since %s: check them and the load balancer",
		state.ShortList(tenants), last.UTC().Format(time.RFC3339))
}
