package state

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Members returns all members, sorted by name.
func (s *memberSet) Members() []*clusterpb.Member { return s.members }

// Member returns the member with the given name, or nil.
func (s *memberSet) Member(name string) *clusterpb.Member {
	if i, ok := findMember(s.members, name); ok {
		return s.members[i]
	}
	return nil
}

// Removed returns the latest removal record for a member name. It returns nil if there is none, if
// the name has rejoined, or if 1,000 other members were removed since.
func (s *memberSet) Removed(name string) *clusterpb.RemovedMember {
	if i, ok := findRemoved(s.removed, name); ok {
		return s.removed[i]
	}
	return nil
}

// RemovedBySnapshot reports whether a member was removed implicitly, because the cluster was
// recreated from a snapshot with a single node.
func (s *State) RemovedBySnapshot(gone *clusterpb.RemovedMember) bool {
	return slices.ContainsFunc(s.cluster.GetLostHistory(), func(l *clusterpb.LostHistory) bool { return l.GetBefore() == gone.GetRevision() })
}

// RemovedMembers returns the recent removal records, sorted by name.
func (s *memberSet) RemovedMembers() []*clusterpb.RemovedMember { return s.removed }

// Eligible reports whether a member may hold slots: it has been activated and is not being removed.
// It may be down or draining.
func Eligible(m *clusterpb.Member) bool {
	return m.GetState() == clusterpb.MemberState_ACTIVE || m.GetState() == clusterpb.MemberState_DRAINING
}

// IsAway reports whether a member has been unresponsive for so long that its slots are assigned to
// other nodes.
func IsAway(m *clusterpb.Member) bool { return m.GetAway() > m.GetActivated() }

func findMember(list []*clusterpb.Member, name string) (int, bool) {
	return slices.BinarySearchFunc(list, name, func(m *clusterpb.Member, n string) int {
		return strings.Compare(m.GetName(), n)
	})
}

func findRemoved(list []*clusterpb.RemovedMember, name string) (int, bool) {
	return slices.BinarySearchFunc(list, name, func(m *clusterpb.RemovedMember, n string) int {
		return strings.Compare(m.GetName(), n)
	})
}

// The Raft roles of a member, as shown in health reports and to operators.
const (
	RoleLeader   = "leader"
	RoleVoter    = "voter"
	RoleNonVoter = "non-voter"
)
