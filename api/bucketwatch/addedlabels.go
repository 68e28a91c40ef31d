package bucketwatch

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

const (
	// Limits on the tenants with added labels in a heartbeat, and on the names of each.
	maxLabelTenants, maxLabelNames = 10, 8
	// labelsTimeout limits the reads of meta.json for one summary. The next summary continues them.
	labelsTimeout = 10 * time.Second
)

// addedLabels returns the external labels that other systems' blocks add to series, and that could be ignored.
func (w *Watcher) addedLabels(ctx context.Context, st *state.State, c *catalogue.Catalogue) (out []*clusterpb.AddedLabels) {
	ctx, cancel := context.WithTimeout(ctx, labelsTimeout)
	defer cancel()
	ignored := st.Settings().GetIgnoredExternalLabels().GetNames()
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		var names []string
		seen := map[uint64]bool{}
		for _, b := range c.Of(t.GetId()) {
			if b.IsLive() && !seen[b.Stream] {
				more, err := w.Catalogue.OtherLabels(ctx, &b, c.Labels)
				seen[b.Stream] = err == nil // the status reports a failing bucket
				names = append(names, more...)
			}
		}
		slices.Sort(names)
		names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return slices.Contains(ignored, name) || !state.CanIgnoreLabel(name) })
		if len(names) > 0 {
			out = append(out, &clusterpb.AddedLabels{Tenant: t.GetId(), Names: names[:min(len(names), maxLabelNames)]})
		}
		return len(out) < maxLabelTenants
	})
	return out
}
