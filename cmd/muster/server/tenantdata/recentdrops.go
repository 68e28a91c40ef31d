package tenantdata

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// dropsReportedFor is how long the status lists dropped blocks.
const dropsReportedFor = 10 * time.Minute

// recentDrops lists the executed drops, oldest first. Each heartbeat removes the expired drops.
type recentDrops struct {
	mu    sync.Mutex
	drops []executedDrop
}

type executedDrop struct {
	at            time.Time
	tenant        string
	blocks, bytes int64
}

func (r *recentDrops) add(tenant string, blocks, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if blocks > 0 {
		r.drops = append(r.drops, executedDrop{time.Now(), tenant, blocks, bytes})
	}
}

// Recent sums up the blocks that were dropped in the last ten minutes, or returns nil if there are none.
func (d *Dropper) Recent(maxTenants int) *clusterpb.RecentDrops {
	r := &d.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	r.drops = slices.DeleteFunc(r.drops, func(drop executedDrop) bool { return time.Since(drop.at) > dropsReportedFor })
	if len(r.drops) == 0 {
		return nil
	}
	sum, bytes := &clusterpb.RecentDrops{}, map[string]int64{}
	for _, drop := range r.drops {
		sum.Blocks += drop.blocks
		sum.Bytes += drop.bytes
		bytes[drop.tenant] += drop.bytes
	}
	tenants := slices.SortedFunc(maps.Keys(bytes), func(a, b string) int {
		return cmp.Or(cmp.Compare(bytes[b], bytes[a]), cmp.Compare(a, b))
	})
	sum.Tenants = tenants[:min(len(tenants), maxTenants)]
	sum.TenantsTotal = int64(len(tenants))
	return sum
}
