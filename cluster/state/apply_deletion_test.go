package state

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// newDeletionCluster is a cluster whose version supports delayed deletions, with a tenant
// `a` that has limits and a token.
func newDeletionCluster(t *testing.T) *history {
	h := newCluster(t, 2, 2)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureDelayedDeletion)})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(90 * Day), Limits: &clusterpb.Limits{ActiveSeries: new(int64(7))}}})
	h.do(&clusterpb.CreateTenantToken{Tenant: "a", Token: &clusterpb.TenantToken{Id: "t", Hash: hashOf("t")}})
	return h
}

func TestUndeleteBringsTheWholeTenantBack(t *testing.T) {
	h := newDeletionCluster(t)
	was := h.state.Tenant("a")
	h.do(&clusterpb.DeleteTenant{Id: "a"})
	ts := h.state.Tombstone("a")
	if h.state.Tenant("a") != nil || h.state.TenantByToken(hashOf("t")) != nil || h.state.DeletedByToken(hashOf("t")) == nil {
		t.Fatal("a deleted tenant counts as one, or its token does")
	}
	if h.state.TenantWithData("a") != was || ts.GetUntilMs() != h.now+Day || h.state.Purge("a") != nil {
		t.Fatalf("it is kept as %v, purge %v", ts, h.state.Purge("a"))
	}
	if h.state.LongestRetention() != 90*Day {
		t.Error("epochs are forgotten that it needs when it comes back")
	}
	h.refused(clusterpb.Refusal_DELETED, "id", &clusterpb.PutTenant{Id: "a", Automatic: true})
	h.do(&clusterpb.Expire{TombstonesBeforeMs: h.now}) // the tombstone must not expire during the deletion delay
	restored, err := ReadState(bytes.NewReader(encoded(t, h.state)))
	if err != nil || restored.Hash() != h.state.Hash() || restored.TenantWithData("a") == nil {
		t.Fatalf("a snapshot loses it: %v", err)
	}

	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	is := h.state.Tenant("a")
	if is.GetIncarnation() != was.GetIncarnation() || is.GetSpec().String() != was.GetSpec().String() ||
		is.GetRoute().String() != was.GetRoute().String() || is.GetVersion() != h.rev {
		t.Errorf("it was %v\nit is %v", was, is)
	}
	if h.state.TenantByToken(hashOf("t")) != is || h.state.Tombstone("a") != nil {
		t.Error("its token does not lead to it, or a tombstone stands")
	}
	checkSound(t, h.state)
	h.refused(clusterpb.Refusal_EXISTS, "id", &clusterpb.UndeleteTenant{Id: "a"})
	h.refused(clusterpb.Refusal_NOT_FOUND, "", &clusterpb.UndeleteTenant{Id: "nobody"})
}

// TestUndeletedTenantBelongsToTheClaimingRing deletes a tenant's ring while the tenant is deleted.
// The undeleted tenant must be assigned to the ring that now matches it, and keep a record of its
// former ring.
func TestUndeletedTenantBelongsToTheClaimingRing(t *testing.T) {
	h := newDeletionCluster(t)
	h.do(&clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 1, Slots: 8})
	hard := h.state.Ring("hard").Spec.GetId()
	h.do(&clusterpb.DeleteTenant{Id: "a"})
	h.do(&clusterpb.DeleteRing{Name: "hard"})
	h.now += 2 * Day
	h.do(&clusterpb.Expire{EpochsBeforeMs: h.now})
	if h.state.RingByID(hard) == nil {
		t.Fatal("the ring that it went by is forgotten")
	}
	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	tn := h.state.Tenant("a")
	if tn.GetRoute().GetRing() != ringID(h.state.Ring(DefaultRing)) || tn.GetPastRoutes()[len(tn.GetPastRoutes())-1].GetRing() != hard {
		t.Errorf("route %v, past %v", tn.GetRoute(), tn.GetPastRoutes())
	}
	checkSound(t, h.state)
}

// TestADeletionEnds makes a tenant's deletion final in three ways: the deletion delay passes, a
// command ends the delay, or a new tenant takes the name. Each time the old blocks must be
// scheduled for deletion, and undeleting must fail.
func TestADeletionEnds(t *testing.T) {
	for name, end := range map[string]func(h *history){
		"by its delay": func(h *history) {
			h.do(&clusterpb.EndDeletionDelays{})
			if h.state.TenantWithData("a") == nil || h.state.HasExpiredDeletion(h.now) {
				t.Error("it ended too early")
			}
			h.now += Day
			if !h.state.HasExpiredDeletion(h.now) {
				t.Error("the leader has no reason to end it")
			}
			h.do(&clusterpb.EndDeletionDelays{})
		},
		"now":             func(h *history) { h.do(&clusterpb.DeleteTenant{Id: "a", Now: true}) },
		"by a new tenant": func(h *history) { h.do(&clusterpb.PutTenant{Id: "a"}) },
	} {
		t.Run(name, func(t *testing.T) {
			h := newDeletionCluster(t)
			born := h.state.Tenant("a").GetIncarnation()
			h.do(&clusterpb.DeleteTenant{Id: "a"})
			ended := h.rev + 1
			end(h)
			if p := h.state.Purge("a"); p.GetThrough() != born || p.GetMarkedMs() != 0 {
				t.Errorf("purge %v", p)
			}
			if held := h.state.TenantWithData("a"); held != nil && held.GetIncarnation() == born {
				t.Error("its data is kept")
			}
			if res := h.apply(&clusterpb.UndeleteTenant{Id: "a"}); res.Refusal == nil {
				t.Error("it came back")
			}
			if ts := h.state.Tombstone("a"); ts != nil && (ts.GetRevision() < ended || ts.GetTimeMs() != h.state.Purge("a").GetSinceMs()) {
				t.Errorf("a member that sleeps may not hear of it: %v", ts)
			}
			checkSound(t, h.state)
		})
	}
}

func TestADeletionNowKeepsNothing(t *testing.T) {
	h := newDeletionCluster(t)
	born := h.state.Tenant("a").GetIncarnation()
	h.do(&clusterpb.DeleteTenant{Id: "a", Now: true, Replicas: []string{"n9"}})
	if p := h.state.Purge("a"); h.state.TenantWithData("a") != nil || p.GetThrough() != born || len(p.GetReplicas()) != 1 {
		t.Fatalf("purge %v", p)
	}
	h.refused(clusterpb.Refusal_NOT_FOUND, "", &clusterpb.DeleteTenant{Id: "a", Now: true})
	h.refused(clusterpb.Refusal_INVALID, "replicas", &clusterpb.DeleteTenant{Id: "a", Now: true, Replicas: []string{""}})

	// With a deletion delay of 0, the tenant's data is not kept.
	s := DefaultSettings()
	s.DeletionDelayMs = new(int64(0))
	h.do(&clusterpb.PutSettings{Settings: s})
	h.do(&clusterpb.PutTenant{Id: "b"})
	h.do(&clusterpb.DeleteTenant{Id: "b"})
	if h.state.TenantWithData("b") != nil || h.state.Purge("b") == nil {
		t.Error("b is kept")
	}
	s.DeletionDelayMs = new(int64(-1))
	h.refused(clusterpb.Refusal_INVALID, "deletion_delay", &clusterpb.PutSettings{Settings: s})
}

func TestAPurgeIsReportedUntilItIsOver(t *testing.T) {
	h := newDeletionCluster(t)
	born := h.state.Tenant("a").GetIncarnation()
	h.do(&clusterpb.DeleteTenant{Id: "a", Now: true})
	h.refused(clusterpb.Refusal_CONFLICT_VERSION, "through", &clusterpb.ReportPurge{Tenant: "a", Through: born + 1})
	h.refused(clusterpb.Refusal_CONFLICT_VERSION, "through", &clusterpb.ReportPurge{Tenant: "b"})
	h.refused(clusterpb.Refusal_INVALID, "others", &clusterpb.ReportPurge{Tenant: "a", Through: born, Others: make([]*clusterpb.OtherBlocks, maxReplicas+1)})
	h.do(&clusterpb.ReportPurge{Tenant: "a", Through: born, Marked: 3, Problem: "the bucket is away"})
	if p := h.state.Purge("a"); p.GetMarked() != 3 || p.GetProblem() == "" || p.GetMarkedMs() != 0 {
		t.Errorf("purge %v", p)
	}
	h.do(&clusterpb.ReportPurge{Tenant: "a", Through: born, Marked: 5, Done: true, Others: []*clusterpb.OtherBlocks{{Replica: "n9", Blocks: 2}}})
	if p := h.state.Purge("a"); p.GetMarkedMs() != h.now || p.GetProblem() != "" || len(p.GetOthers()) != 1 {
		t.Errorf("purge %v", p)
	}
	if ev := h.state.Event(h.rev); ev.GetAction() != "blocks marked for deletion" {
		t.Errorf("event %v", ev)
	}
	checkSound(t, h.state)
	h.do(&clusterpb.ReportPurge{Tenant: "a", Through: born, Over: true})
	if h.state.Purge("a") != nil {
		t.Error("it is not forgotten")
	}
	checkSound(t, h.state)
}

// TestAnOlderClusterDeletesAtOnce checks that older cluster versions store no delayed-deletion
// fields and refuse the related commands.
func TestAnOlderClusterDeletesAtOnce(t *testing.T) {
	for _, version := range []uint32{1, 2} {
		h := newCluster(t, 1, 1)
		if version > 1 {
			h.do(&clusterpb.RaiseVersion{Version: version})
		}
		h.do(&clusterpb.PutTenant{Id: "a"})
		born := h.state.Tenant("a").GetIncarnation()
		h.do(&clusterpb.DeleteTenant{Id: "a"})
		want := &clusterpb.Tombstone{Tenant: "a", Incarnation: born, Revision: h.rev, TimeMs: h.now}
		if ts := h.state.Tombstone("a"); ts.String() != want.String() || h.state.Purge("a") != nil {
			t.Errorf("tombstone %v, purge %v", ts, h.state.Purge("a"))
		}
		if ev := h.state.Event(h.rev); ev.GetDetail() == "" || ev.GetDetail() != fmt.Sprintf("incarnation %d", born) {
			t.Errorf("event %v", ev)
		}
	}
}
