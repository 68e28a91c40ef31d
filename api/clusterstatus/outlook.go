package clusterstatus

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MarkLateAsFailed returns a copy of healths in which members that have been silent for a few seconds
// already count as failed, which is the conservative assumption until they respond again.
func MarkLateAsFailed(healths []*clusterpb.Health) []*clusterpb.Health {
	out := slices.Clone(healths)
	led := slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return h.GetRole() == state.RoleLeader })
	for i, h := range out {
		if !led && h.GetRole() == state.RoleNonVoter {
			continue // without a leader, non-voters contact each other only after a few seconds of silence
		}
		if h.GetLastContactMs() > health.RecentContact(h).Milliseconds() && alive(h) {
			out[i] = proto.CloneOf(h)
			out[i].LastContactMs = health.ContactTimeout(h).Milliseconds() + 1
		}
	}
	return out
}

// outlookOf describes what currently does not work or, if everything works, what the next node
// failure would break. The health reports must already count briefly silent members as failed
// (MarkLateAsFailed).
func (o *Status) outlookOf(st *state.State, healths []*clusterpb.Health, harm impact) string {
	var failing []string
	if harm.leaderless {
		failing = append(failing, "nothing can be changed")
	}
	switch {
	case harm.Unwritable > 0 && harm.Unwritable == harm.Slots:
		failing = append(failing, "no samples are written")
	case harm.Unwritable > 0:
		failing = append(failing, fmt.Sprintf("writes to %d of %d slots get 503", harm.Unwritable, harm.Slots))
	}
	if harm.readsFail() || harm.lost {
		failing = append(failing, "some queries get incomplete results")
	}
	if len(failing) > 0 {
		return "Now " + strings.Join(failing, ", and ") + "."
	}
	next := ""
	if slices.ContainsFunc(st.Members(), func(m *clusterpb.Member) bool {
		return !alive(health.Of(healths, m.GetName())) && !health.IsStoppedAfterDrain(st, m, healths)
	}) {
		next = "Writes and queries continue. "
	}
	switch {
	case len(o.Nodes) == 1:
		return "There is only one node: if it fails, the cluster is unavailable."
	case o.ToleranceLimit != "":
		return next + "If one more node fails, some queries get incomplete results: " + o.ToleranceLimit + "."
	case o.FailureTolerance == 0:
		return next + "If one more node fails, changes or some writes stop."
	case o.FailureTolerance == 1:
		return next + "Any one node may fail now, and no write and no sample is lost."
	default:
		return next + fmt.Sprintf("Any %d nodes may fail now, and no write and no sample is lost.", o.FailureTolerance)
	}
}
