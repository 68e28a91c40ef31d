package state

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Credential identifies a connecting node: the identity in its certificate, its store ID, and the
// cluster's incarnation number (incremented by each recovery) in its control state, or 0 if it has
// no control state.
type Credential struct {
	Name        string
	Incarnation uint64
	KeyHash     []byte
	Store       []byte
	Cluster     uint64
}

// Dismissal returns the reason why a node is no longer a member. It returns nil if the node is a
// member or this state is too old to decide. It relies only on facts that later states cannot reverse,
// so a lagging state never rejects a node that is joining.
func (s *State) Dismissal(c Credential) *clusterpb.Dismissal {
	if s.cluster == nil || c.Incarnation > s.revision {
		return nil
	}
	m, st, removed := s.Member(c.Name), s.StoreByID(c.Store), s.Removed(c.Name)
	current := m.GetIncarnation() == c.Incarnation
	d := &clusterpb.Dismissal{Node: c.Name, Cluster: s.cluster.GetName()}
	switch {
	case current && st.GetLost() != 0:
		return withStoreLoss(d, clusterpb.Dismissal_REPLACED, st)
	case m != nil && current && bytes.Equal(m.GetKeyHash(), c.KeyHash):
		return nil
	case c.Cluster != 0 && c.Cluster < s.cluster.GetIncarnation():
		d.Kind, d.ClusterIncarnation = clusterpb.Dismissal_RECOVERED, s.cluster.GetIncarnation()
	case m != nil && current:
		return nil // the node has a new key because it is about to replace the old member
	case removed != nil && c.Incarnation <= removed.GetIncarnation():
		d.Kind, d.Forced, d.Actor = clusterpb.Dismissal_REMOVED, removed.GetForced(), removed.GetActor()
		d.Revision, d.TimeMs = removed.GetRevision(), removed.GetTimeMs()
	case st.GetLost() != 0:
		return withStoreLoss(d, clusterpb.Dismissal_REMOVED, st)
	default:
		d.Kind, d.Revision = clusterpb.Dismissal_UNKNOWN, s.revision
	}
	return d
}

// withStoreLoss sets the kind of d, the reason why a node is no longer a member, and records in d when
// and by whom the node's store was declared lost.
func withStoreLoss(d *clusterpb.Dismissal, kind clusterpb.Dismissal_Kind, st *clusterpb.Store) *clusterpb.Dismissal {
	d.Kind, d.Revision, d.TimeMs, d.Actor = kind, st.GetLost(), st.GetLostTimeMs(), st.GetLostActor()
	return d
}

// DismissedError means that this node is no longer a cluster member. Such a node accepts no writes,
// makes no changes and contacts no other node.
type DismissedError struct {
	Dismissal *clusterpb.Dismissal
	// By is the member that reported that this node is no longer a member. It may be this node
	// itself.
	By string
}

func (e *DismissedError) Error() string {
	d := e.Dismissal
	var what string
	switch d.GetKind() {
	case clusterpb.Dismissal_REMOVED:
		what = d.GetNode() + " was removed from cluster " + d.GetCluster()
		if d.GetForced() {
			what += " by force"
		}
	case clusterpb.Dismissal_REPLACED:
		what = "this data directory of " + d.GetNode() + " was replaced by another in cluster " + d.GetCluster()
	case clusterpb.Dismissal_RECOVERED:
		what = fmt.Sprintf("cluster %s was recovered by force without %s: it is incarnation %d, and this node has the state of an older one",
			d.GetCluster(), d.GetNode(), d.GetClusterIncarnation())
	case clusterpb.Dismissal_COPIED:
		what = "another process with a newer data directory is " + d.GetNode() + " of cluster " + d.GetCluster() + "; this one was refused as its copy"
	default:
		what = d.GetNode() + " is no member of cluster " + d.GetCluster()
	}
	return what + DismissalDetails(d)
}

// DismissalDetails formats at which revision, when and by whom a node's membership was ended,
// omitting unknown values.
func DismissalDetails(d *clusterpb.Dismissal) string {
	var b strings.Builder
	if d.GetRevision() != 0 {
		fmt.Fprintf(&b, " at revision %d", d.GetRevision())
	}
	if d.GetTimeMs() != 0 {
		fmt.Fprintf(&b, " on %s", TimeText(d.GetTimeMs()))
	}
	if d.GetActor() != "" {
		fmt.Fprintf(&b, ", by %s", d.GetActor())
	}
	return b.String()
}

// Since returns when the node's membership ended, or the zero time if that is unknown.
func (e *DismissedError) Since() time.Time {
	if e.Dismissal.GetTimeMs() == 0 {
		return time.Time{}
	}
	return time.UnixMilli(e.Dismissal.GetTimeMs())
}

// Remedy returns instructions for the operator to make this machine a member again.
func (e *DismissedError) Remedy() string {
	if e.Dismissal.GetKind() == clusterpb.Dismissal_RECOVERED {
		return "`muster cluster join --reset-control-state --token T HOST:PORT` on this node; its samples are kept"
	}
	if e.Dismissal.GetKind() == clusterpb.Dismissal_COPIED {
		return "stop this server and remove its data directory. To make this machine a member of its own, start it again with another --node-name, then `muster cluster join --token T HOST:PORT` on it; `muster token create --role node` on a member creates T"
	}
	return "stop this server, move its data directory away (its samples stay in it), start it again, then `muster cluster join --token T HOST:PORT` on it; `muster token create --role node` on a member creates T"
}
