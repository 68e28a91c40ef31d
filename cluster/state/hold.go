package state

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ServedVersion is the oldest cluster version at which this release serves samples. An older cluster is held: its nodes
// run only Raft, heartbeats, the renewal of certificates and the status, until the leader has raised the version. The
// raise is one entry of the log, so a crash during the hold changes nothing.
const ServedVersion = 10

// IsHeld reports whether the cluster must raise its version before it does anything else.
func (s *clusterFacts) IsHeld() bool { return s.cluster != nil && s.Version() < ServedVersion }

// HoldReason returns why the cluster is held and how the hold ends, or "" if it is not held.
func (s *clusterFacts) HoldReason() string {
	if !s.IsHeld() {
		return ""
	}
	return fmt.Sprintf("the cluster is at version %d, and this release serves it only from version %d: "+
		"start this release on all members, or return this node to its former release", s.Version(), ServedVersion)
}

// AwaitedMembers returns the members that must run this release before the hold ends. It omits members that a
// recovery has shut out: they can join again only after the hold, and only with a release that supports its version.
func (s *State) AwaitedMembers() []*clusterpb.Member {
	return slices.DeleteFunc(slices.Clone(s.Members()), func(m *clusterpb.Member) bool {
		return slices.ContainsFunc(s.cluster.GetLostHistory(), func(l *clusterpb.LostHistory) bool { return l.GetBefore() == m.GetIncarnation() })
	})
}

// endsHold reports whether a command may be needed to end the hold. A member may have a new address, and a lost member
// must be removed, which fails while a ring has no other node.
func endsHold(cmd *clusterpb.Command) bool {
	return cmd.GetRaiseVersion() != nil || cmd.GetUpdateMember() != nil || cmd.GetRemoveMember().GetForce() || cmd.GetPutRing() != nil
}
