package clusterstatus

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addZones warns about each zone whose failure would stop writes, queries or control state changes.
func (o *Status) addZones(st *state.State, healths []*clusterpb.Health, now int64) {
	for _, z := range health.WeakZones(st, healths, now) {
		var effects []string
		for _, name := range slices.Sorted(maps.Keys(z.Slots)) {
			effects = append(effects, fmt.Sprintf("writes to %s of ring %s get 503", state.Plural(z.Slots[name], "slot"), name))
		}
		for _, name := range slices.Sorted(maps.Keys(z.Unreadable)) {
			effects = append(effects, fmt.Sprintf("queries for samples of ring %s up to %s get 503 until they have been copied to another zone", name, state.TimeText(z.Unreadable[name])))
		}
		if z.Voters > 0 {
			effects = append(effects, fmt.Sprintf("the cluster has no leader: it has %d of %d voters", z.Voters, o.Raft.Voters))
		}
		o.warn(alarmZones, []Step{{When: "shows the zones; use at least three, with equal total weights", Command: "muster ring plan"}},
			"if zone %s fails, %s", z.Zone, strings.Join(effects, ", and "))
	}
}
