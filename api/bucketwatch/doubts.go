package bucketwatch

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// maxDoubts limits the size of a heartbeat.
const maxDoubts = 16

// doubtsOf returns the times of some blocks. The last entry covers all blocks beyond the limit.
func doubtsOf(blocks []*catalogue.Block) (out []*clusterpb.DoubtedBlocks) {
	for _, b := range blocks {
		if len(out) < maxDoubts {
			out = append(out, &clusterpb.DoubtedBlocks{Tenant: b.Tenant, MinTime: b.MinTime, MaxTime: b.MaxTime})
			continue
		}
		last := out[maxDoubts-1]
		last.MinTime = min(last.MinTime, b.MinTime)
		last.MaxTime = max(last.MaxTime, b.MaxTime)
		if last.Tenant != b.Tenant {
			last.Tenant = ""
		}
	}
	return out
}

// gatherDoubts updates the result of IsDoubted.
func (w *Watcher) gatherDoubts() {
	all := doubtsOf(w.Rechecks.Doubted())
	for _, h := range w.Health() {
		if health.HeardWithin(h, health.ContactTimeout(h)) {
			all = append(all, h.GetReport().GetCatalogue().GetDoubted()...)
		}
	}
	w.doubts.Store(&all)
}

// IsDoubted reports whether a live member suspects a tenant's block in a time range, whose end is exclusive. It never
// blocks, and the Watcher may be nil.
func (w *Watcher) IsDoubted(tenant string, mint, maxt int64) bool {
	if w == nil {
		return false
	}
	all := w.doubts.Load()
	return all != nil && slices.ContainsFunc(*all, func(d *clusterpb.DoubtedBlocks) bool {
		return (d.GetTenant() == "" || d.GetTenant() == tenant) && d.GetMinTime() < maxt && mint < d.GetMaxTime()
	})
}
