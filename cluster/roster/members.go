package roster

import (
	"bytes"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Members tracks the cluster's members and their addresses. It decides which nodes may connect to
// the member port, and whether this node is still a member.
type Members struct {
	Name      string
	StoreID   [16]byte
	Advertise func() string
	Timing    timing.Timing
	Log       *slog.Logger
	Door      *door.Door
	Raft      *consensus.Host

	status    membershipStatus
	addresses addressBook
	others    otherClusters
	Sightings *Sightings
	// hints holds the most recently supplied addresses at which a member may be listening.
	hints atomic.Pointer[[]string]
}

// Open loads the member information that this node saved before it stopped. hints are additional
// addresses at which a member may be listening.
func (m *Members) Open(hints []string) error {
	m.addresses.open(m.Raft.Path("peers.json"))
	m.Sightings.Load(m.Raft.Path("seen.json"))
	m.hints.Store(&hints)
	m.status.path = m.Raft.Path("dismissed.json")
	return m.status.Load()
}

// AddressOf returns the address of a node's member port. It prefers the address that the node last
// reported, then the control state, then the address saved before this node started. If this node
// is no longer a member, it returns no addresses, because the node must not contact its former
// peers.
func (m *Members) AddressOf(name string) (string, bool) {
	behind := m.Raft.FSM.Behind() // check whether the state is outdated before reading it, because it may catch up between the two reads
	st := m.Raft.State()
	member := st.Member(name)
	if m.Dismissal() != nil || st.Cluster() != nil && !behind && member == nil {
		return "", false
	}
	if known, ok := m.addresses.Of(name); ok || behind {
		return known.Address, ok
	}
	return member.GetAddress(), member != nil
}

// Names returns the member names from the control state or, until there is a state, from the join
// response.
func (m *Members) Names() []string {
	behind := m.Raft.FSM.Behind()
	st := m.Raft.State()
	if st.Cluster() == nil || behind {
		return m.addresses.Names()
	}
	names := make([]string, 0, len(st.Members()))
	for _, member := range st.Members() {
		names = append(names, member.GetName())
	}
	return names
}

// Hint sets an address at which a member may be listening.
func (m *Members) Hint(address string) { m.hints.Store(&[]string{address}) }

// Joined records the members listed in a join response, and clears any record that this node was
// removed from a cluster.
func (m *Members) Joined(members []*clusterpb.Member) error {
	if err := m.status.Forget(); err != nil {
		return err
	}
	return m.addresses.Follow(members)
}

// Forget deletes the members' addresses after this node has left their cluster.
func (m *Members) Forget() error { return m.addresses.Forget() }

// Follow updates the members from a new control state.
func (m *Members) Follow(st *state.State) {
	m.Sightings.Keep(func(name string) bool { return st.Member(name) != nil })
	if err := m.addresses.Follow(st.Members()); err != nil {
		m.Log.Warn("cannot save member addresses", "err", err)
	}
	m.CheckSelf(st)
	// Close the connections of peers that are no longer members. The door's membership check reads the new
	// state, which is already published.
	m.Door.Recheck()
}

// Learn records the addresses that nodes have reported for themselves.
func (m *Members) Learn(list []*clusterpb.Announcement) {
	if err := m.addresses.Learn(m.Name, list); err != nil {
		m.Log.Warn("cannot save member addresses", "err", err)
	}
}

// Announcement returns this node's current address with a timestamp, for sending to its peers.
func (m *Members) Announcement() *clusterpb.Announcement {
	stamp, err := m.addresses.Announce(m.Name, m.Advertise(), time.Now())
	if err != nil {
		m.Log.Warn("cannot save member addresses", "err", err)
	}
	a := &clusterpb.Announcement{Node: m.Name, Address: m.Advertise(), Stamp: stamp}
	if c := m.Door.Credentials(); c != nil {
		a.Incarnation = c.Identity.Incarnation
	}
	return a
}

// Dismissal returns the reason why this node is no longer a member of its cluster, or nil.
func (m *Members) Dismissal() error {
	if e := m.status.dismissal.Load(); e != nil {
		return e
	}
	return nil
}

// Dismiss marks this node as no longer a member. From then on it acknowledges no writes.
func (m *Members) Dismiss(d *clusterpb.Dismissal, by string) {
	e := &state.DismissedError{Dismissal: d, By: by}
	first, err := m.status.Keep(e)
	if err != nil {
		m.Log.Error("cannot record that this node is no longer a member; after a restart it must learn that from a peer again", "err", err)
	}
	if !first {
		return
	}
	m.Log.Error("node is no longer a cluster member: "+e.Error(), "told_by", by, "next", e.Remedy())
	m.Door.Recheck()
}

// CheckSelf dismisses this node if its own control state shows that it is no longer a member.
func (m *Members) CheckSelf(st *state.State) {
	creds := m.Door.Credentials()
	if creds == nil {
		return
	}
	d := st.Dismissal(state.Credential{
		Name: m.Name, Incarnation: creds.Identity.Incarnation, KeyHash: creds.KeyHash(), Store: m.StoreID[:],
		Cluster: st.Cluster().GetIncarnation(),
	})
	if d != nil {
		m.Dismiss(d, m.Name)
	}
}

// Authorize returns an error if a node with a verified certificate may not connect to the member
// port.
func (m *Members) Authorize(name string, incarnation uint64, keyHash []byte) error {
	if err := m.Dismissal(); err != nil {
		return err
	}
	if m.Raft.FSM.Behind() {
		known, ok := m.addresses.Of(name)
		return authorizeByJoin(known, ok, name, incarnation, m.Raft.FSM.Floor())
	}
	return authorizeByState(m.Raft.State(), name, incarnation, keyHash)
}

func authorizeByState(st *state.State, name string, incarnation uint64, keyHash []byte) error {
	if incarnation > st.Revision() {
		// This node's state predates the peer's join. Accept the peer on its certificate, because
		// the nodes that could bring this node up to date may all be new as well.
		return nil
	}
	m := st.Member(name)
	switch removed := st.Removed(name); {
	case m != nil && m.GetIncarnation() == incarnation && bytes.Equal(m.GetKeyHash(), keyHash):
		return nil
	case m != nil && m.GetIncarnation() == incarnation:
		return fmt.Errorf("node %s has had a different key since revision %d", name, m.GetVersion())
	case removed != nil && incarnation <= removed.GetIncarnation():
		return fmt.Errorf("node %s was removed%s", name, state.DismissalDetails(&clusterpb.Dismissal{
			Revision: removed.GetRevision(), TimeMs: removed.GetTimeMs(), Actor: removed.GetActor(),
		}))
	case m != nil:
		return fmt.Errorf("node %s is incarnation %d, not %d", name, m.GetIncarnation(), incarnation)
	default:
		return fmt.Errorf("node %s is not a member at revision %d", name, st.Revision())
	}
}

// authorizeByJoin authorizes a peer while this node has joined but has no state yet that lists it
// as a member. It accepts the members from the join response and nodes that joined later. An older
// state cannot be used, because it would admit nodes of the cluster that this node has left.
func authorizeByJoin(known peerAddress, ok bool, name string, incarnation, joined uint64) error {
	switch {
	case incarnation > joined, ok && (known.Incarnation == 0 || known.Incarnation == incarnation):
		return nil
	case ok:
		return fmt.Errorf("node %s is incarnation %d, not %d", name, known.Incarnation, incarnation)
	default:
		return fmt.Errorf("node %s was not a member when this node joined", name)
	}
}
