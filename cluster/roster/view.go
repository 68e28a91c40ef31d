package roster

import (
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/cluster/news"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// View holds the health of all members, as last reported to this node by the leader or another
// member.
type View struct {
	mu      sync.Mutex
	members []*clusterpb.Health
	heard   time.Time
	leader  string
	// list is the version of the leader's list of member health, and lastFullList is when
	// that list last arrived in full rather than as a delta.
	list         uint64
	lastFullList time.Time
	Fresh        time.Duration
}

// Take records a heartbeat response that arrived at now. It returns the health of all members,
// which the caller must not modify.
func (v *View) Take(r *clusterpb.HeartbeatResponse, now time.Time) []*clusterpb.Health {
	v.mu.Lock()
	defer v.mu.Unlock()
	members := r.GetMembers()
	if r.GetChanges() {
		members = news.Merge(v.members, members, now.Sub(v.heard), v.Fresh)
	} else {
		v.lastFullList = now
	}
	v.members, v.heard, v.leader, v.list = members, now, "", r.GetList()
	for _, h := range members {
		if h.GetRole() == state.RoleLeader {
			v.leader = h.GetReport().GetNode()
		}
	}
	return members
}

// Known returns the version of the member health list that this node already has, so that the leader
// can send only the changes since then. It returns 0 to request the full list.
func (v *View) Known(leader string, now time.Time) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	if leader != v.leader || now.Sub(v.lastFullList) >= time.Duration(len(v.members))*news.WholeEvery {
		return 0
	}
	return v.list
}

// Members returns shallow copies of the members' health, with last-contact ages advanced to now. As on the leader, the
// reports are shared and must not be modified.
func (v *View) Members(now time.Time) []*clusterpb.Health {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := make([]*clusterpb.Health, 0, len(v.members))
	for _, known := range v.members {
		h := &clusterpb.Health{}
		known.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
			h.ProtoReflect().Set(field, value)
			return true
		})
		if h.GetLastContactMs() >= 0 {
			h.LastContactMs += now.Sub(v.heard).Milliseconds()
		}
		out = append(out, h)
	}
	return out
}

// Leader returns the leader's name, or false if none was reported within limit.
func (v *View) Leader(now time.Time, limit time.Duration) (string, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now.Sub(v.heard) > limit {
		return "", false
	}
	return v.leader, v.leader != ""
}

// Impaired returns the number of members that are impaired by a cause.
func (v *View) Impaired(cause string) (n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, h := range v.members {
		if h.GetImpaired().GetCause() == cause {
			n++
		}
	}
	return n
}
