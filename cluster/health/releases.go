package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// HasOlderRelease reports whether a member's last heartbeat came from a release that lacks a feature.
func HasOlderRelease(st *state.State, members []*clusterpb.Health, f state.Feature) bool {
	return !st.Supports(f) && slices.ContainsFunc(members, func(h *clusterpb.Health) bool {
		newest := h.GetReport().GetClusterVersionMax()
		return newest != 0 && newest < uint32(f)
	})
}
