package view

import (
	"slices"
	"time"
)

// previousView is a view that this node keeps using briefly after slots have changed. Nodes see a
// new slot table at different times, a tenth of a second apart on busy machines. If a node switched
// immediately, its writes would wait for replicas that have not seen the table, and it would refuse
// shares from coordinators that have not seen it. So the node routes its writes with the previous
// view until the other nodes have seen the change, and accepts their shares under that view a
// little longer.
//
//	slots change here  ├── own writes use the previous view ─┤
//	                   ├── others' shares are accepted under it ───────┤ announced
//	slots change there      ├────────────────────────────────────┤
//
// To the cluster this looks like a node that sees the change late: the shares are admitted under
// the previous revision, so the node does not announce the new revision in its heartbeats yet.
// Correctness does not depend on the timing: if a node takes longer to see the change, writes wait
// for it.
type previousView struct {
	view       *View
	admitted   *revisionShares // counts as a share in progress at the view's revision, so that heartbeats do not report a newer revision yet
	writeUntil time.Time       // when this node stops routing its writes with the view
}

// keepPrevious keeps the old view of the cluster in use for a short time if slots have changed
// between it and the new view v. The caller holds f.mu.
func (f *Fence) keepPrevious(old, v *View) {
	if f.previousFor <= 0 || old == nil || old.Self == 0 || v.SlotsChanged <= old.Revision {
		return
	}
	e := f.revisions[len(f.revisions)-1]
	e.shares++
	h := &previousView{view: old, admitted: e, writeUntil: time.Now().Add(f.previousFor)}
	f.previous = append(f.previous, h)
	time.AfterFunc(acceptFactor*f.previousFor, func() { f.dropPrevious(h) })
}

// acceptFactor multiplies the time for which this node routes its own writes with the old slot table,
// to give the time for which it accepts shares routed with that table. The latter is longer because
// other nodes may have seen the change later.
const acceptFactor = 3

// dropPrevious stops using a view from before a slot change, which allows this node to report a
// newer revision in its heartbeat.
func (f *Fence) dropPrevious(h *previousView) {
	f.mu.Lock()
	f.previous = slices.DeleteFunc(f.previous, func(other *previousView) bool { return other == h })
	f.mu.Unlock()
	f.Leave(h.admitted)
	f.announce()
}

// WriteView returns the view with which this node currently routes writes.
func (f *Fence) WriteView() *View {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.previous) > 0 {
		now := time.Now()
		for _, h := range f.previous {
			if now.Before(h.writeUntil) {
				return h.view
			}
		}
	}
	return f.view.Load()
}

// Admit registers a share that was routed at the given revision, and returns the view of the
// cluster to check it against. That is a view from before a recent slot change if one is still kept
// for that revision and the tenant is unchanged, and otherwise the newest view. Call Leave
// afterwards.
func (f *Fence) Admit(seen uint64, tenant string) (*View, *revisionShares) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range f.previous {
		if seen <= h.view.Revision {
			if !sameTenant(h.view, f.view.Load(), tenant) {
				break
			}
			h.admitted.shares++
			return h.view, h.admitted
		}
	}
	return f.admitNewest()
}

// sameTenant reports whether the tenant, its ring assignment and this node's store are the same in
// both views. Only then may the tenant's shares be checked against the older view.
func sameTenant(old, v *View, tenant string) bool {
	a, was := old.Tenant(tenant)
	b, is := v.Tenant(tenant)
	return was && is && old.Self == v.Self && a.Incarnation == b.Incarnation && a.Ring == b.Ring && a.Routed == b.Routed
}
