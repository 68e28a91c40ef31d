package roster

import (
	"bytes"
	"errors"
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

// Members knows who belongs to the cluster and where each member is reached. It
// decides which nodes the member door lets in, and whether this node still belongs.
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
	Sightings *Sightings
	// hints are addresses at which some member may be, as somebody has named them last.
	hints atomic.Pointer[[]string]
}

// Open reads what this node knew of the members when it stopped. hints are addresses at which some member may be.
func (m *Members) Open(hints []string) error {
	m.addresses.open(m.Raft.Path("peers.json"))
	m.Sightings.Load(m.Raft.Path("seen.json"))
	m.hints.Store(&hints)
	m.status.path = m.Raft.Path("dismissed.json")
	return m.status.Load()
}

// AddressOf is where a node's member door is: what the node itself announced last,
// else what the state says, else where it was before this node started. A node that
// was dismissed gets no addresses: it must not call the others.
func (m *Members) AddressOf(name string) (string, bool) {
	behind := m.Raft.FSM.Behind() // before the state, which may catch up in between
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

// Names are the members of the state; before there is one, those that the join named.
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

// Hint names an address at which some member may be.
func (m *Members) Hint(address string) { m.hints.Store(&[]string{address}) }

// Joined takes the members that a join has named. This node takes part again, if it was dismissed.
func (m *Members) Joined(members []*clusterpb.Member) error {
	return errors.Join(m.status.Forget(), m.addresses.Follow(members))
}

// Forget forgets where the members are: this node has left their cluster.
func (m *Members) Forget() error { return m.addresses.Forget() }

// Follow takes over the members of a newer state.
func (m *Members) Follow(st *state.State) {
	m.Sightings.Keep(func(name string) bool { return st.Member(name) != nil })
	if err := m.addresses.Follow(st.Members()); err != nil {
		m.Log.Warn("the addresses of the members are not saved", "err", err)
	}
	m.CheckSelf(st)
	// The door asks the state, which is published already.
	m.Door.Recheck()
}

// Learn takes over addresses that nodes have announced.
func (m *Members) Learn(list []*clusterpb.Announcement) {
	if err := m.addresses.Learn(m.Name, list); err != nil {
		m.Log.Warn("the addresses of the members are not saved", "err", err)
	}
}

// Announcement is this node's own address, as it tells it to the others.
func (m *Members) Announcement() *clusterpb.Announcement {
	stamp, err := m.addresses.Announce(m.Name, m.Advertise(), time.Now())
	if err != nil {
		m.Log.Warn("the addresses of the members are not saved", "err", err)
	}
	a := &clusterpb.Announcement{Node: m.Name, Address: m.Advertise(), Stamp: stamp}
	if c := m.Door.Credentials(); c != nil {
		a.Incarnation = c.Identity.Incarnation
	}
	return a
}

// Dismissal is why this node takes no part in its cluster any more; nil: it does.
func (m *Members) Dismissal() error {
	if e := m.status.dismissal.Load(); e != nil {
		return e
	}
	return nil
}

// Dismiss takes this node out of the cluster: from now on it acknowledges nothing.
func (m *Members) Dismiss(d *clusterpb.Dismissal, by string) {
	e := &state.DismissedError{Dismissal: d, By: by}
	first, err := m.status.Keep(e)
	if err != nil {
		m.Log.Error("this node was dismissed and cannot save that: after a restart it has to be told again", "err", err)
	}
	if !first {
		return
	}
	m.Log.Error("this node takes no part any more: "+e.Error(), "told_by", by, "next", e.Remedy())
	m.Door.Recheck()
}

// CheckSelf dismisses this node if the state that it has itself says so.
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

// Authorize says whether the member door lets a node in, whose certificate it has
// verified; nil: it does.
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
		// This node lags behind. It lets the newcomer in, for whom the cluster's CA has
		// vouched: those who could tell of it may be newcomers themselves.
		return nil
	}
	m := st.Member(name)
	switch removed := st.Removed(name); {
	case m != nil && m.GetIncarnation() == incarnation && bytes.Equal(m.GetKeyHash(), keyHash):
		return nil
	case m != nil && m.GetIncarnation() == incarnation:
		return fmt.Errorf("node %s has another key since revision %d", name, m.GetVersion())
	case removed != nil && incarnation <= removed.GetIncarnation():
		return fmt.Errorf("node %s was removed%s", name, state.DismissalDetails(&clusterpb.Dismissal{
			Revision: removed.GetRevision(), TimeMs: removed.GetTimeMs(), Actor: removed.GetActor(),
		}))
	case m != nil:
		return fmt.Errorf("node %s is incarnation %d, not %d", name, m.GetIncarnation(), incarnation)
	default:
		return fmt.Errorf("node %s is no member at revision %d", name, st.Revision())
	}
}

// authorizeByJoin decides for a node that has joined and has no state yet in which it
// is a member. It lets in the members that the join has named, and those who joined
// later. An older state would let in nodes of the cluster that this one has left.
func authorizeByJoin(known peerAddress, ok bool, name string, incarnation, joined uint64) error {
	switch {
	case incarnation > joined, ok && (known.Incarnation == 0 || known.Incarnation == incarnation):
		return nil
	case ok:
		return fmt.Errorf("node %s is incarnation %d, not %d", name, known.Incarnation, incarnation)
	default:
		return fmt.Errorf("node %s was no member when this node joined", name)
	}
}
