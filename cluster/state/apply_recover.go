package state

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// RevisionGap is how far the revision jumps ahead when a cluster is recovered. Skipping the
// revisions of committed but lost changes ensures that no revision is reused. At 100 changes per
// second, the gap covers about three hours.
const RevisionGap = 1 << 20

// maxLost is the maximum number of cluster recoveries that the state keeps a record of.
const maxLost = 1000

// recoverCluster makes one surviving member's control state the cluster's state. All other members
// get a new incarnation number, so they are refused until they discard their control state and
// rejoin. They keep their stores and slots.
func recoverCluster(e *edit, c *clusterpb.RecoverCluster) (uint64, *clusterpb.Refusal) {
	m := e.next.Member(c.GetNode())
	if m == nil {
		return 0, NotFound("%s is no member: only a member can be what is left of the cluster", Quote(c.GetNode()))
	}
	if n := len(c.GetCaCertificates()); n > maxCertificates {
		return 0, Invalid("ca_certificates", "the certificates have %d bytes: at most %d", n, maxCertificates)
	}
	if c.GetKnown() >= e.rev {
		return 0, Invalid("known", "revision %d is not before %d", c.GetKnown(), e.rev)
	}
	var others []string
	for _, old := range slices.Clone(e.next.members) {
		if old.GetName() == m.GetName() {
			continue
		}
		next := copyOf(old)
		next.Incarnation, next.Server, next.Version = e.rev, e.rev, e.rev
		e.setMember(next)
		e.updateStoreOwner(next)
		dropEvaluator(e, next.GetName())
		others = append(others, next.GetName())
	}
	e.startNextIncarnation(c.GetKnown(), c.GetKnownMs(), c.GetCaCertificates(), m)
	e.changed = AllChanged
	e.setEvent("cluster recovered by force", e.next.cluster.GetName(), fmt.Sprintf("incarnation %d from the control state of %s at revision %d; must join again: %s",
		e.next.cluster.GetIncarnation(), m.GetName(), c.GetKnown(), strings.Join(others, ", ")))
	return e.rev, nil
}

// startNextIncarnation increments the cluster's incarnation number, which counts recoveries. It
// records that all changes after the last known revision, committed at knownMs, are lost. survivor
// is the member whose control state is kept, or nil.
func (e *edit) startNextIncarnation(known uint64, knownMs int64, ca []byte, survivor *clusterpb.Member) {
	l := &clusterpb.LostHistory{After: known, Before: e.rev, TimeMs: e.timeMs, SinceMs: max(min(knownMs, e.timeMs), 0)}
	l.HasEpochs = e.next.Supports(featureRecoveredEpochs)
	if l.GetHasEpochs() {
		restartDeletionDelays(e)
		for _, m := range e.next.members {
			s := addFormerStore(l, m.GetStore())
			if m == survivor {
				s.Reported, s.Revision = true, known
			}
		}
		for _, r := range e.next.Rings() {
			e.setRing(&Ring{Spec: r.Spec, Table: r.Table.Recover(known, e.rev, ring.Period{Begin: l.GetSinceMs(), End: e.timeMs}, formerStores(l))})
		}
	}
	e.setCluster(func(c *clusterpb.Cluster) {
		c.Incarnation++
		c.LostHistory = append(c.LostHistory, l)
		if n := len(c.LostHistory); n > maxLost {
			c.LostHistory = c.LostHistory[n-maxLost:]
		}
		if len(ca) > 0 {
			c.CaCertificates = bytes.Clone(ca)
		}
	})
}

// updateStoreOwner copies a member's name and new incarnation number (the revision at which it
// rejoined) to the record of its store.
func (e *edit) updateStoreOwner(m *clusterpb.Member) {
	old := e.next.Store(StoreOf(m.GetStore()))
	if old == nil {
		return
	}
	st := copyOf(old)
	st.Node, st.Incarnation = m.GetName(), m.GetIncarnation()
	e.setStore(st)
}

// initFromSnapshot recreates the cluster from a snapshot, with a single member. The other members
// are removed, but a node that rejoins with its old data directory gets its store back. All slots
// are on the first member until others join. All epochs are closed to writes, because no node of
// the old cluster is running.
func initFromSnapshot(e *edit, c *clusterpb.RefoundCluster) (uint64, *clusterpb.Refusal) {
	if r := checkMember(c.GetMember(), c.GetStoreId()); r != nil {
		return 0, r
	}
	if n := len(c.GetCaCertificates()); n == 0 || n > maxCertificates {
		return 0, Invalid("ca_certificates", "the certificates have %d bytes: want a new CA's, at most %d", n, maxCertificates)
	}
	if c.GetKnown() >= e.rev {
		return 0, Invalid("known", "revision %d is not before %d", c.GetKnown(), e.rev)
	}
	e.startNextIncarnation(c.GetKnown(), c.GetKnownMs(), c.GetCaCertificates(), nil)
	for _, old := range slices.Clone(e.next.members) {
		e.dropMember(old, true)
		e.awaitStore(old)
	}
	for _, t := range e.next.Tokens() {
		if t.GetRole() == clusterpb.TokenRole_ROLE_NODE {
			e.dropToken(t)
		}
	}
	if len(e.next.stores) >= maxStores {
		return 0, LimitReached("store_id", "the cluster has seen %d data directories: that is the most", maxStores)
	}
	e.forgetRemoved(c.GetMember().GetName())
	m := e.newMember(c.GetMember(), c.GetStoreId())
	m.State, m.Activated = clusterpb.MemberState_ACTIVE, e.rev
	e.setMember(m)
	for _, r := range e.next.AllRings() {
		if refusal := moveRingToStore(e, r, StoreOf(m.GetStore())); refusal != nil {
			return 0, refusal
		}
	}
	for _, t := range c.GetTokens() {
		if r := e.addToken(t); r != nil {
			return 0, r
		}
	}
	e.changed = AllChanged
	e.setEvent("cluster created from a snapshot", e.next.cluster.GetName(), fmt.Sprintf("incarnation %d from revision %d, first member %s",
		e.next.cluster.GetIncarnation(), c.GetKnown(), m.GetName()))
	return e.rev, nil
}

// awaitStore reserves a former member's store, so that the member can rejoin with its old data
// directory.
func (e *edit) awaitStore(m *clusterpb.Member) {
	old := e.next.Store(StoreOf(m.GetStore()))
	if old == nil || old.GetLost() != 0 {
		return
	}
	st := copyOf(old)
	st.Awaited = e.rev
	e.setStore(st)
}

// moveRingToStore puts all slots of a ring on one store and closes all ended epochs.
func moveRingToStore(e *edit, old *Ring, st ring.Store) *clusterpb.Refusal {
	next := &Ring{Spec: copyOf(old.Spec), Table: old.Table}
	next.Spec.Nodes = nil // the nodes that the ring was restricted to are no longer members
	next.Spec.Move = nil
	if !old.Deleted() {
		steps := make([]ring.Step, old.Table.Slots())
		for i := range steps {
			steps[i] = ring.Step{Slot: i, Replicas: ring.SetOf(st), Quorum: old.Quorum(), Base: old.Table.At(i).Changed}
		}
		table, err := old.Table.Apply(steps, e.rev, e.timeMs)
		if err != nil {
			return Unsafe("", "ring %s: %v", old.Spec.GetName(), err)
		}
		next.Table = table
		next.Spec.Version = e.rev
	}
	var keys []ring.EpochKey
	for _, ep := range next.Table.Open() {
		keys = append(keys, ring.EpochKey{Slot: ep.Slot, To: ep.To})
	}
	next.Table = next.Table.Close(keys, e.rev, e.timeMs)
	e.setRing(next)
	return nil
}
