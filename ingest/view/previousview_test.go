package view

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const settle = 100 * time.Millisecond

// heldView returns a view of the cluster, given its revision and the revision at which its slots
// last changed.
func heldView(rev, moved uint64, t Tenant) *View {
	return &View{
		Revision: rev, SlotsChanged: moved, Self: 1,
		Tenant: func(id string) (Tenant, bool) { return t, id == tenantID },
	}
}

func TestPreviousViewIsUsedAfterSlotsHaveMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var told atomic.Int64
		f := NewFence(settle, func() { told.Add(1) }, nil)
		tenant := Tenant{Incarnation: 1, Ring: 1, Routed: 1}
		want := func(what string, lead, by41, by44, announced uint64) {
			t.Helper()
			enter := func(seen uint64) uint64 {
				v, e := f.Admit(seen, tenantID)
				defer f.Leave(e)
				return v.Revision
			}
			got := []uint64{f.WriteView().Revision, enter(41), enter(44), f.Announced()}
			for i, w := range []uint64{lead, by41, by44, announced} {
				if got[i] != w {
					t.Errorf("%s: writes by, admits those by 41 and by 44 under, and announces %v, want %v", what, got, []uint64{lead, by41, by44, announced})
					return
				}
			}
		}
		f.Set(heldView(40, 7, tenant))
		f.Set(heldView(41, 7, tenant)) // a change that moves no slots takes effect immediately
		want("nothing has moved", 41, 41, 41, 41)

		f.Set(heldView(42, 42, tenant))
		f.Set(heldView(43, 42, tenant))
		want("moved at 42", 41, 41, 43, 41)
		time.Sleep(settle)
		want("the others have seen 42", 43, 41, 43, 41)
		f.Set(heldView(44, 44, tenant))
		want("moved at 44 as well", 43, 41, 44, 41)
		time.Sleep(settle)
		want("the others have seen 44", 44, 41, 44, 41)
		time.Sleep((acceptFactor - 2) * settle)
		synctest.Wait()
		want("41 is held no longer", 44, 43, 44, 43)
		if n := told.Load(); n != 1 {
			t.Errorf("told %d times that there is something to announce, want once", n)
		}
		time.Sleep(settle)
		synctest.Wait()
		want("nothing is held", 44, 44, 44, 44)
	})
}

func TestShareInPreviousViewDelaysAnnouncement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFence(settle, func() {}, nil)
		tenant := Tenant{Incarnation: 1, Ring: 1, Routed: 1}
		f.Set(heldView(41, 7, tenant))
		f.Set(heldView(42, 42, tenant))
		_, e := f.Admit(41, tenantID)
		time.Sleep(acceptFactor * settle)
		synctest.Wait()
		if got := f.Announced(); got != 41 {
			t.Errorf("announced %d while a share of 41 is being stored", got)
		}
		f.Leave(e)
		if got := f.Announced(); got != 42 {
			t.Errorf("announced %d, want 42", got)
		}
	})
}

// TestPreviousViewAppliesOnlyToSlots checks that changes to the tenant take effect immediately.
func TestPreviousViewAppliesOnlyToSlots(t *testing.T) {
	tenant := Tenant{Incarnation: 5, Ring: 1, Routed: 5}
	for name, now := range map[string]*View{
		"deleted":        {Revision: 42, SlotsChanged: 42, Self: 1, Tenant: func(string) (Tenant, bool) { return Tenant{}, false }},
		"created anew":   heldView(42, 42, Tenant{Incarnation: 42, Ring: 1, Routed: 42}),
		"routed anew":    heldView(42, 42, Tenant{Incarnation: 5, Ring: 2, Routed: 42}),
		"its store left": {Revision: 42, SlotsChanged: 42, Tenant: func(string) (Tenant, bool) { return tenant, true }},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := NewFence(settle, func() {}, nil)
			f.Set(heldView(41, 7, tenant))
			f.Set(now)
			v, e := f.Admit(41, tenantID)
			f.Leave(e)
			if v != now {
				t.Errorf("%s: a share is judged by the view of before", name)
			}
			time.Sleep(acceptFactor * settle)
		})
	}
}
