package view

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

const tenantID = "team-a"

func TestFenceAnnouncesRevisionWhenOlderSharesAreDone(t *testing.T) {
	f := NewFence(0, func() {}, nil)
	if v, e := f.Admit(0, tenantID); v != nil || e != nil || f.Announced() != 0 {
		t.Fatal("a fence without a view let somebody in")
	}
	f.Set(&View{Revision: 40})
	_, a := f.Admit(0, tenantID)
	f.Set(&View{Revision: 41})
	_, b := f.Admit(0, tenantID)
	f.Set(&View{Revision: 42})
	f.Set(&View{Revision: 41}) // an outdated view is ignored
	v, c := f.Admit(0, tenantID)
	if v.Revision != 42 || f.Announced() != 40 {
		t.Fatalf("view %d, announced %d", v.Revision, f.Announced())
	}
	f.Leave(b) // an older share is still running, so the revision reported in heartbeats must not advance
	if f.Announced() != 40 {
		t.Fatalf("announced %d while a share of 40 hangs", f.Announced())
	}
	f.Leave(a)
	if f.Announced() != 42 {
		t.Fatalf("announced %d, want 42: its own shares do not hold it up", f.Announced())
	}
	f.Leave(c)
}

func TestFenceAcceptsAnotherViewOfTheSameRevision(t *testing.T) {
	f := NewFence(0, func() {}, nil)
	f.Set(&View{Revision: 1, AutoCreate: true})
	f.Set(&View{Revision: 1})
	if f.view.Load().AutoCreate || f.Announced() != 1 {
		t.Error("the second view was ignored")
	}
}

// TestFenceNeverAnnouncesTooEarly runs shares and changes of the view concurrently. A revision must
// not be reported for heartbeats while a share admitted under an older one is being stored.
func TestFenceNeverAnnouncesTooEarly(t *testing.T) {
	f := NewFence(0, func() {}, nil)
	f.Set(&View{Revision: 1})
	const revisions = 300
	var inside [revisions + 1]atomic.Int64 // running shares, by the revision under which they were admitted
	var stop atomic.Bool
	var work sync.WaitGroup
	for range 8 {
		work.Go(func() {
			for !stop.Load() {
				v, e := f.Admit(0, tenantID)
				inside[v.Revision].Add(1)
				for range rand.N(50) {
					_ = f.view.Load()
				}
				inside[v.Revision].Add(-1)
				f.Leave(e)
			}
		})
	}
	held, hung := f.Admit(0, tenantID)
	for rev := uint64(2); rev <= revisions; rev++ {
		f.Set(&View{Revision: rev})
		told := f.Announced()
		for r := range told {
			if n := inside[r].Load(); n != 0 {
				t.Fatalf("announced %d with %d shares of %d inside", told, n, r)
			}
		}
		if rev == revisions/2 {
			if told > held.Revision {
				t.Fatalf("announced %d over a hung share of %d", told, held.Revision)
			}
			f.Leave(hung)
		}
	}
	testkit.Until(t, "steady load does not hold up the announcement", func() bool { return f.Announced() == revisions })
	stop.Store(true)
	work.Wait()
	if len(f.revisions) != 1 {
		t.Errorf("%d eras are left", len(f.revisions))
	}
}
