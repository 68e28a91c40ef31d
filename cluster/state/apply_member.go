package state

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits on the members and stores in the state.
const (
	maxMembers = 1024
	maxRemoved = 1000
	maxStores  = 1 << 16
	maxWeight  = 10_000

	storeIDLen = 16
	keyHashLen = 32
)

func checkMember(m *clusterpb.Member, storeID []byte) *clusterpb.Refusal {
	if m == nil {
		return Invalid("member", "the command names no member")
	}
	return firstRefusal(
		checkName("name", "node name", m.GetName()),
		CheckAddress("address", m.GetAddress(), true),
		CheckAddress("http_address", m.GetHttpAddress(), false),
		CheckAddress("write_address", m.GetWriteAddress(), false),
		CheckAddress("store_address", m.GetStoreAddress(), false),
		checkZone(m.GetZone()),
		checkWeight(m.GetWeight(), true),
		checkBytes("key_hash", m.GetKeyHash(), keyHashLen),
		checkBytes("store_id", storeID, storeIDLen),
	)
}

func checkZone(zone string) *clusterpb.Refusal {
	if zone == "" {
		return nil
	}
	return checkName("zone", "zone", zone)
}

func checkWeight(w uint32, absent bool) *clusterpb.Refusal {
	if w == 0 && absent || w > 0 && w <= maxWeight {
		return nil
	}
	return Invalid("weight", "weight %d: want 1 to %d, 100 is the usual one; a node that shall hold nothing is removed", w, maxWeight)
}

// newMember returns a joining member with a new store. The member's incarnation number, which
// distinguishes it from earlier members of the same name, is the current revision.
func (e *edit) newMember(m *clusterpb.Member, storeID []byte) *clusterpb.Member {
	out := &clusterpb.Member{
		Name: m.GetName(), Incarnation: e.rev, Zone: m.GetZone(), Weight: m.GetWeight(),
		State: clusterpb.MemberState_JOINING, Version: e.rev,
		KeyHash: bytes.Clone(m.GetKeyHash()),
		Address: m.GetAddress(), HttpAddress: m.GetHttpAddress(),
		WriteAddress: m.GetWriteAddress(), StoreAddress: m.GetStoreAddress(),
	}
	if out.Weight == 0 {
		out.Weight = DefaultWeight
	}
	out.Store = e.newStore(storeID, out.GetName(), out.GetIncarnation())
	return out
}

// newStore assigns a store number to a data directory. After the cluster was recreated from a
// snapshot, a former member's directory gets its old number back. The caller must have checked the
// limit on stores.
func (e *edit) newStore(id []byte, node string, incarnation uint64) uint32 {
	if st := e.next.StoreByID(id); isAwaited(st, node) {
		next := copyOf(st)
		next.Node, next.Incarnation, next.Awaited = node, incarnation, 0
		clearCustody(next) // the node may have been in the middle of a removal when the snapshot was taken
		e.setStore(next)
		return next.GetNumber()
	}
	n := e.next.cluster.GetNextStore()
	e.setCluster(func(c *clusterpb.Cluster) { c.NextStore = n + 1 })
	e.setStore(&clusterpb.Store{Number: uint32(n), Id: bytes.Clone(id), Node: node, Incarnation: incarnation})
	return uint32(n)
}

// addMember adds a joining node, handles a repeated join, or replaces a member's store.
func addMember(e *edit, c *clusterpb.AddMember) (uint64, *clusterpb.Refusal) {
	if r := checkMember(c.GetMember(), c.GetStoreId()); r != nil {
		return 0, r
	}
	m := c.GetMember()
	old := e.next.Member(m.GetName())
	if r := e.expect("member", m.GetName(), old.GetVersion()); r != nil {
		return 0, r
	}
	st := e.next.StoreByID(c.GetStoreId())
	switch {
	case old != nil && st.GetNumber() == old.GetStore() && st != nil && bytes.Equal(old.GetKeyHash(), m.GetKeyHash()) && c.GetResetControlState():
		return resetMember(e, old, c)
	case old != nil && st.GetNumber() == old.GetStore() && st != nil && bytes.Equal(old.GetKeyHash(), m.GetKeyHash()):
		return repeatMember(e, old, m)
	case st != nil && (old != nil && !e.next.Supports(featureRecoveredEpochs) || !isAwaited(st, m.GetName())):
		return 0, refuseStore(e, old, st)
	case old != nil && !c.GetReplace():
		return 0, Refuse(clusterpb.Refusal_EXISTS, "name", "%s is a member with another data directory (store %d). If that one is gone for good: `muster cluster join --replace --token T HOST:PORT`, which gives up what only it held. Else start %s with its own --data-dir, or this node with another --node-name", old.GetName(), old.GetStore(), old.GetName())
	case old == nil && len(e.next.members) >= maxMembers:
		return 0, LimitReached("name", "the cluster has %d members: that is the most", maxMembers)
	case len(e.next.stores) >= maxStores:
		return 0, LimitReached("store_id", "the cluster has seen %d data directories: that is the most", maxStores)
	}
	if r := e.useToken(c.GetTokenId(), m.GetName(), m.GetKeyHash()); r != nil {
		return 0, r
	}
	next := e.newMember(m, c.GetStoreId())
	if old == nil {
		e.forgetRemoved(m.GetName())
		e.setEvent("member joining", next.GetName(), "")
	} else {
		replaceStore(e, old, next)
		e.setEvent("member replaced", next.GetName(), fmt.Sprintf("store %d is lost, store %d takes its place", old.GetStore(), next.GetStore()))
	}
	e.setMember(next)
	e.changed.Members = true
	return e.rev, nil
}

// repeatMember handles a repeated join by updating the member's addresses.
func repeatMember(e *edit, old, m *clusterpb.Member) (uint64, *clusterpb.Refusal) {
	next := copyOf(old)
	takeAddresses(next, m)
	return e.replaceMember(old, next, "member address changed", "")
}

// takeAddresses copies the addresses of a join request to a member. Addresses that the request
// omits are unchanged.
func takeAddresses(to, from *clusterpb.Member) {
	to.Address = from.GetAddress()
	to.HttpAddress = cmp.Or(from.GetHttpAddress(), to.HttpAddress)
	to.WriteAddress = cmp.Or(from.GetWriteAddress(), to.WriteAddress)
	to.StoreAddress = cmp.Or(from.GetStoreAddress(), to.StoreAddress)
}

// refuseStore returns the refusal for a data directory that belongs or belonged to another member.
func refuseStore(e *edit, old *clusterpb.Member, st *clusterpb.Store) *clusterpb.Refusal {
	switch {
	case st.GetEmptied() != 0 && e.next.Holder(StoreOf(st.GetNumber())) == nil:
		return Refuse(clusterpb.Refusal_DENIED, "store_id", "this data directory was store %d of %s, which was emptied and removed: join with an empty one", st.GetNumber(), st.GetNode())
	case st.GetLost() != 0:
		return Refuse(clusterpb.Refusal_DENIED, "store_id", "this data directory was given up as store %d of %s: join with an empty one", st.GetNumber(), st.GetNode())
	case old != nil && st.GetNumber() == old.GetStore():
		return Refuse(clusterpb.Refusal_DENIED, "key_hash", "%s has this data directory, but with another key: bring back its pki folder, or join with an empty directory and --replace", old.GetName())
	default:
		return Refuse(clusterpb.Refusal_EXISTS, "store_id", "this data directory is store %d of %s: a copied directory cannot be a second node", st.GetNumber(), st.GetNode())
	}
}

// replaceStore prepares the joining member to take the place of an existing member with a new
// store, and marks the old store as lost. The member keeps its weight and zone, and is joining
// until it is activated again. Its slots move to the new store later.
func replaceStore(e *edit, old, next *clusterpb.Member) {
	next.Incarnation = old.GetIncarnation()
	next.Weight = old.GetWeight()
	if next.GetZone() == "" {
		next.Zone = old.GetZone()
	}
	st := copyOf(e.next.Store(StoreOf(next.GetStore())))
	st.Incarnation = old.GetIncarnation()
	e.setStore(st)
	e.markStoreLost(old.GetStore())
	gone := copyOf(e.next.Store(StoreOf(old.GetStore())))
	gone.ReplacedBy = next.GetStore()
	e.setStore(gone)
}

// activateMember lets a joining member hold slots.
func activateMember(e *edit, c *clusterpb.ActivateMember) (uint64, *clusterpb.Refusal) {
	old, r := e.member(c.GetName())
	if r != nil {
		return 0, r
	}
	if inc := c.GetIncarnation(); inc != 0 && inc != old.GetIncarnation() {
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "incarnation", "%s is incarnation %d, not %d", old.GetName(), old.GetIncarnation(), inc)
	}
	if old.GetState() != clusterpb.MemberState_JOINING {
		return old.GetVersion(), nil
	}
	next := copyOf(old)
	next.State, next.Activated = clusterpb.MemberState_ACTIVE, e.rev
	return e.replaceMember(old, next, "member active", "")
}

// updateMember changes a member's weight, zone or addresses, or whether it is marked as away (down
// for a long time).
func updateMember(e *edit, c *clusterpb.UpdateMember) (uint64, *clusterpb.Refusal) {
	old, r := e.member(c.GetName())
	if r != nil {
		return 0, r
	}
	if c.Away != nil {
		return updateAbsence(e, old, c.GetAway())
	}
	next := copyOf(old)
	if c.Weight != nil {
		next.Weight = c.GetWeight()
	}
	for _, f := range []struct{ to, from *string }{
		{&next.Zone, c.Zone},
		{&next.Address, c.Address},
		{&next.HttpAddress, c.HttpAddress},
		{&next.WriteAddress, c.WriteAddress},
		{&next.StoreAddress, c.StoreAddress},
	} {
		if f.from != nil {
			*f.to = *f.from
		}
	}
	r = firstRefusal(
		checkWeight(next.GetWeight(), false),
		checkZone(next.GetZone()),
		CheckAddress("address", next.GetAddress(), true),
		CheckAddress("http_address", next.GetHttpAddress(), false),
		CheckAddress("write_address", next.GetWriteAddress(), false),
		CheckAddress("store_address", next.GetStoreAddress(), false),
	)
	if r != nil {
		return 0, r
	}
	if next.GetWeight() != old.GetWeight() || next.GetZone() != old.GetZone() {
		next.Weighed = e.rev
	}
	return e.replaceMember(old, next, "member changed", "")
}

// updateAbsence marks a member as away (down for a long time) or as back. An away member's slots
// move to other nodes; on its return it receives slots like a newly joined node.
func updateAbsence(e *edit, old *clusterpb.Member, away bool) (uint64, *clusterpb.Refusal) {
	next := copyOf(old)
	switch {
	case !Eligible(old) || away == IsAway(old):
		return old.GetVersion(), nil
	case away:
		next.Away = e.rev
		return e.replaceMember(old, next, "member away", "other nodes take its slots")
	default:
		next.Activated = e.rev
		return e.replaceMember(old, next, "member back", "it takes slots again")
	}
}

// member looks up the member named in a command and checks its expected version.
func (e *edit) member(name string) (*clusterpb.Member, *clusterpb.Refusal) {
	if r := checkName("name", "node name", name); r != nil {
		return nil, r
	}
	m := e.next.Member(name)
	if r := e.expect("member", name, m.GetVersion()); r != nil {
		return nil, r
	}
	if m == nil && e.next.Removed(name) != nil {
		return nil, NotFound("%s is no member: it was removed at revision %d", name, e.next.Removed(name).GetRevision())
	}
	if m == nil {
		return nil, NotFound("%s is no member", name)
	}
	return m, nil
}

// replaceMember stores an updated member and records an event, unless the update changes nothing.
func (e *edit) replaceMember(old, next *clusterpb.Member, action, detail string) (uint64, *clusterpb.Refusal) {
	if objectHash(kindMember, old) == objectHash(kindMember, next) {
		return old.GetVersion(), nil
	}
	next.Version = e.rev
	e.setMember(next)
	e.changed.Members = true
	e.setEvent(action, next.GetName(), detail)
	return e.rev, nil
}

// setMember stores a member in the state, replacing any member with the same name.
func (e *edit) setMember(m *clusterpb.Member) {
	i, found := findMember(e.next.members, m.GetName())
	var old *clusterpb.Member
	if found {
		old = e.next.members[i]
		subtractHash(e, kindMember, old)
	}
	if m.GetVersion() == e.rev {
		m.ChangedMs, m.ChangedBy = e.timeMs, e.requester()
	}
	e.addFieldChanges("member", m.GetName(), memberEventFields(old), memberEventFields(m))
	addHash(e, kindMember, m)
	e.next.members = withObjectAt(e.next.members, i, found, m)
}

func (e *edit) setStore(st *clusterpb.Store) {
	i, found := findStore(e.next.stores, st.GetNumber())
	if found {
		subtractHash(e, kindStore, e.next.stores[i])
	}
	addHash(e, kindStore, st)
	e.next.stores = withObjectAt(e.next.stores, i, found, st)
}

// markStoreLost marks a store as lost, along with the copies that it kept of other stores' data.
func (e *edit) markStoreLost(number uint32) {
	st := e.next.Store(StoreOf(number))
	if st == nil || st.GetLost() != 0 {
		return
	}
	next := copyOf(st)
	next.Lost, next.LostTimeMs, next.LostActor = e.rev, e.timeMs, Truncate(e.cmd.GetActor(), maxActor)
	e.setStore(next)
	removeCustodian(e, number)
}

// resetMember lets a member rejoin after it discarded its control state. The member gets a new
// incarnation number (the revision at which it joined), so that its old certificate is refused, and a
// new Raft server ID, because its Raft log and vote are gone. It keeps its store, samples and slots.
func resetMember(e *edit, old *clusterpb.Member, c *clusterpb.AddMember) (uint64, *clusterpb.Refusal) {
	m := c.GetMember()
	if r := e.useToken(c.GetTokenId(), m.GetName(), m.GetKeyHash()); r != nil {
		return 0, r
	}
	next := copyOf(old)
	next.Incarnation, next.Server, next.Version = e.rev, e.rev, e.rev
	takeAddresses(next, m)
	e.setMember(next)
	e.updateStoreOwner(next)
	e.changed.Members = true
	e.setEvent("member joined again", next.GetName(), fmt.Sprintf("its control state was given up, store %d is kept", next.GetStore()))
	return e.rev, nil
}

// isAwaited reports whether the store belongs to a former member of the given name that may still
// rejoin.
func isAwaited(st *clusterpb.Store, node string) bool {
	return st.GetAwaited() != 0 && st.GetLost() == 0 && st.GetNode() == node
}
