package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The causes of an impairment.
const (
	CauseDisk  = "disk"
	CauseLink  = "link"
	CauseState = "state"
)

// HungDisk returns the impairment of a node whose disk does not finish writes.
func HungDisk() *clusterpb.Impairment {
	return &clusterpb.Impairment{Cause: CauseDisk, Reason: "has a disk that hangs"}
}

// StaleState returns the impairment of a node that is late in applying a revision.
func StaleState(revision uint64) *clusterpb.Impairment {
	return &clusterpb.Impairment{Cause: CauseState, Reason: fmt.Sprintf("has a stale control state, which lacks revision %d", revision)}
}

// Works reports whether a member is in contact with the leader, and is not impaired.
func Works(h *clusterpb.Health) bool { return reports(h) && h.GetImpaired() == nil }

func reports(h *clusterpb.Health) bool { return HeardWithin(h, ContactTimeout(h)) }

// Impaired returns a function that treats impaired members as unavailable.
func Impaired(healths []*clusterpb.Health) state.Absence {
	why := map[string]string{}
	for _, h := range healths {
		if h.GetImpaired() != nil {
			why[h.GetReport().GetNode()] = h.GetImpaired().GetReason()
		}
	}
	return func(m *clusterpb.Member) string { return why[m.GetName()] }
}

// MarkImpaired sets Health.Impaired on running members until the others store, apply, report to the leader and reach
// each other. Counting the marked members as failed therefore gives a lower bound of the failure tolerance. A new
// leader has no reports yet, and passes false for judgeSilent. Existing marks are replaced, and only decide ties.
func MarkImpaired(s *state.State, healths []*clusterpb.Health, judgeSilent bool) {
	running, wasImpaired := map[string]*clusterpb.Health{}, map[string]bool{}
	for _, h := range healths {
		name, check := h.GetReport().GetNode(), h.GetReport().GetSelfCheck()
		wasImpaired[name] = h.GetImpaired() != nil
		h.Impaired = nil
		switch {
		case !reports(h) && judgeSilent:
			h.Impaired = unreported(s.Member(name), healths)
		case !reports(h):
		case check.GetDiskHangs():
			h.Impaired = HungDisk()
		case check.GetMissingRevision() != 0:
			h.Impaired = StaleState(check.GetMissingRevision())
		}
		if reports(h) || h.GetImpaired() != nil {
			running[name] = h
		}
	}
	broken, lossy := faultyLinks(running)
	for len(broken) > 0 {
		worst := broken.worst(s, running, lossy, wasImpaired)
		if h := running[worst]; h.GetImpaired().GetCause() != CauseDisk {
			h.Impaired = &clusterpb.Impairment{Cause: CauseLink, Reason: broken.describe(worst)}
		}
		broken.remove(worst)
		lossy.remove(worst)
	}
}

// withoutMember returns the other members' health as it would be if the named member had stopped, when links to it no
// longer matter.
func withoutMember(s *state.State, healths []*clusterpb.Health, name string) (others []*clusterpb.Health) {
	for _, h := range healths {
		if h.GetReport().GetNode() != name {
			others = append(others, proto.CloneOf(h))
		}
	}
	MarkImpaired(s, others, true)
	return others
}

// unreported returns the impairment of a member that sends no heartbeats but responds to a peer, or nil.
func unreported(m *clusterpb.Member, healths []*clusterpb.Health) *clusterpb.Impairment {
	for _, peer := range healths {
		r := peer.GetReport()
		pings := r.GetSelfCheck() != nil && !r.GetSelfCheck().GetTruncated() && r.GetApplied() >= m.GetVersion()
		if !pings || !HeardWithin(peer, RecentContact(peer)) {
			continue
		}
		switch l := linkTo(r, m.GetName()); {
		case l.GetError() != "":
		case l.GetDiskHangs():
			return HungDisk()
		default:
			return &clusterpb.Impairment{Cause: CauseLink, Reason: "responds to " + r.GetNode() + ", but its heartbeats do not reach the leader"}
		}
	}
	return nil
}

// linkTo returns a report's entry for the link to a member, or nil if the link works.
func linkTo(r *clusterpb.Report, node string) *clusterpb.Link {
	for _, l := range r.GetSelfCheck().GetFaultyLinks() {
		if l.GetNode() == node {
			return l
		}
	}
	return nil
}

// direction identifies the requests from one member to another.
type direction struct{ from, to string }

type linkSet map[direction]bool

// remove deletes a member's links.
func (set linkSet) remove(name string) {
	maps.DeleteFunc(set, func(l direction, _ bool) bool { return l.from == name || l.to == name })
}

// count returns the number of each member's links, in either direction.
func (set linkSet) count() map[string]int {
	links := map[string]int{}
	for l := range set {
		links[l.from]++
		if !set[direction{l.to, l.from}] {
			links[l.to]++
		}
	}
	return links
}

// faultyLinks returns the broken links and the lossy links among the given members.
func faultyLinks(running map[string]*clusterpb.Health) (broken, lossy linkSet) {
	broken, lossy = linkSet{}, linkSet{}
	for name, h := range running {
		if !reports(h) {
			continue
		}
		for _, l := range h.GetReport().GetSelfCheck().GetFaultyLinks() {
			peer := running[l.GetNode()]
			restarted := reports(peer) && peer.GetReport().GetProcess() != l.GetProcess()
			if peer == nil || restarted {
				continue
			}
			if l.GetLossy() {
				lossy[direction{name, l.GetNode()}] = true
			}
			if l.GetBroken() {
				broken[direction{name, l.GetNode()}] = true
			}
			if l.GetBrokenInbound() {
				broken[direction{l.GetNode(), name}] = true
			}
		}
	}
	return broken, lossy
}

// worst returns the member with the most broken links. A hung disk comes first, because that member has failed anyway.
// Ties go to the member with more lossy links, because a machine's links break and mend one after the other, and
// then to the member whose failure costs least.
func (set linkSet) worst(s *state.State, running map[string]*clusterpb.Health, lossy linkSet, wasImpaired map[string]bool) string {
	links, lossyLinks := set.count(), lossy.count()
	rank := func(name string) []int {
		h := running[name]
		return []int{
			oneIf(h.GetImpaired().GetCause() == CauseDisk),
			links[name],
			oneIf(h.GetImpaired() != nil),
			lossyLinks[name],
			oneIf(s.Member(name).GetDeparture() != nil),
			oneIf(wasImpaired[name]),
			oneIf(h.GetRole() != state.RoleLeader),
			oneIf(h.GetRole() == state.RoleNonVoter),
		}
	}
	return slices.MaxFunc(slices.Collect(maps.Keys(links)), func(a, b string) int {
		return cmp.Or(slices.Compare(rank(a), rank(b)), strings.Compare(a, b))
	})
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// describe returns a phrase that names the other ends of a member's broken links.
func (set linkSet) describe(name string) string {
	ends := map[string][]string{}
	for l := range set {
		both := set[direction{l.to, l.from}]
		switch {
		case l.from == name && both:
			ends["has no working link with "] = append(ends["has no working link with "], l.to)
		case l.from == name:
			ends["cannot reach "] = append(ends["cannot reach "], l.to)
		case l.to == name && !both:
			ends["cannot be reached from "] = append(ends["cannot be reached from "], l.from)
		}
	}
	var phrases []string
	for phrase, nodes := range ends {
		slices.Sort(nodes)
		phrases = append(phrases, phrase+state.ShortList(nodes))
	}
	slices.Sort(phrases)
	return strings.Join(phrases, ", and ")
}
