package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Hold returns why the cluster is held, with the members that it waits for, or "" if it is not held.
func Hold(st *state.State, healths []*clusterpb.Health) string {
	if !st.IsHeld() || !slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return h.GetReport() != nil }) {
		return st.HoldReason() // without any report, nothing is known about the members
	}
	absent := NotHeardFor(healths, ContactTimeout(healths...))
	var older, silent []string
	for _, m := range st.AwaitedMembers() {
		switch name := m.GetName(); {
		case absent(m) != "":
			silent = append(silent, name)
		case Of(healths, name).GetReport().GetClusterVersionMax() < state.ServedVersion:
			older = append(older, name)
		}
	}
	reason := st.HoldReason()
	if len(older) > 0 {
		reason += "; with an older release: " + state.ShortList(older)
	}
	if len(silent) > 0 {
		reason += "; not responding: " + state.ShortList(silent) + "; remove a member that is lost with `muster cluster remove NAME --force`"
	}
	return reason
}
