package admin

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// withoutLate returns the healths in which members that have not been heard for some seconds count
// as failed already: until they are heard again nobody knows better.
func withoutLate(healths []*clusterpb.Health) []*clusterpb.Health {
	out := slices.Clone(healths)
	for i, h := range out {
		if h.GetLastContactMs() > health.RecentContact(h).Milliseconds() && alive(h) {
			out[i] = proto.CloneOf(h)
			out[i].LastContactMs = health.ContactTimeout(h).Milliseconds() + 1
		}
	}
	return out
}

// outlookOf says what does not work now or, if everything does, what the next failure of a node
// would stop. healths are those of withoutLate.
func (o *Status) outlookOf(st *state.State, healths []*clusterpb.Health, now int64) string {
	var slots, unwritable, unreadable int
	for _, r := range st.Rings() {
		one := health.AvailabilityOf(st, r, healths)
		slots, unwritable, unreadable = slots+one.Slots, unwritable+one.Unwritable, unreadable+one.Unreadable
	}
	var failing []string
	if raft := votersOf(healths); o.Leader == "" || raft.Heard < raft.Needed {
		failing = append(failing, "nothing can be changed")
	}
	switch {
	case unwritable > 0 && unwritable == slots:
		failing = append(failing, "no samples are written")
	case unwritable > 0:
		failing = append(failing, fmt.Sprintf("writes to %d of %d slots get 503", unwritable, slots))
	}
	if unreadable > 0 || len(health.CoverageOf(st, healths, now).Of(health.Unavailable, health.Lost)) > 0 {
		failing = append(failing, "some queries get no complete answer")
	}
	if len(failing) > 0 {
		return "Now " + strings.Join(failing, ", and ") + "."
	}
	next := ""
	if slices.ContainsFunc(st.Members(), func(m *clusterpb.Member) bool {
		return !alive(health.Of(healths, m.GetName())) && !health.IsStoppedAfterDrain(st, m, healths)
	}) {
		next = "Writes and queries go on. "
	}
	switch {
	case len(o.Nodes) == 1:
		return "There is one node: if it fails, nothing answers. Two more make the cluster safe."
	case o.ToleranceLimit != "":
		return next + "If one more node fails, some queries get no complete answer: " + o.ToleranceLimit + "."
	case o.FailureTolerance == 0:
		return next + "If one more node fails, changes or some writes stop."
	case o.FailureTolerance == 1:
		return next + "Any one node may fail now, and no write and no sample is lost."
	default:
		return next + fmt.Sprintf("Any %d nodes may fail now, and no write and no sample is lost.", o.FailureTolerance)
	}
}
