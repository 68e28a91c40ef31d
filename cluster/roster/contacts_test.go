package roster

import (
	"context"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestHealthKeepsTheLastContacts(t *testing.T) {
	h := NewContacts(3 * time.Second)
	m := &clusterpb.Member{Name: "a", Incarnation: 4}
	now := time.UnixMilli(1_000_000)
	report := func(applied uint64, at time.Time, skew time.Duration) *clusterpb.Report {
		return &clusterpb.Report{Node: "a", Incarnation: 4, StoreId: []byte("s"), Applied: applied, ClockMs: at.Add(skew).UnixMilli()}
	}
	if !h.Put(report(5, now, time.Second), now, now) || h.Put(report(5, now, time.Second), now, now) || !h.Put(report(6, now, time.Second), now, now) {
		t.Error("news is a newer revision, nothing else")
	}
	if median, agreed := h.MedianOffset(now, 1); median != time.Second || !agreed {
		t.Errorf("offset %s, want 1s; agreed %t", median, agreed)
	}
	if !h.Copy().Live(m, now.Add(3*time.Second)) || h.Copy().Live(m, now.Add(4*time.Second)) {
		t.Error("live is heard within three seconds")
	}
	since := func() time.Time { c, _ := h.Copy().Of(m); return c.Since }
	h.Put(report(6, now, 0), now.Add(2*time.Second), now.Add(2*time.Second))
	if !since().Equal(now) {
		t.Error("heard without a break since the first time")
	}
	h.Put(report(6, now, 0), now.Add(10*time.Second), now.Add(10*time.Second))
	if !since().Equal(now.Add(10 * time.Second)) {
		t.Error("after a break it counts anew")
	}
	if _, ok := h.Copy().OfStore(m, []byte("other")); ok {
		t.Error("another store was heard")
	}
	if _, ok := h.Copy().Of(&clusterpb.Member{Name: "a", Incarnation: 5}); ok {
		t.Error("another incarnation was heard")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	applied, pending := h.WaitApplied(ctx, 6, []*clusterpb.Member{m, {Name: "b"}})
	if len(applied) != 1 || len(pending) != 1 || pending[0] != "b" {
		t.Errorf("applied %v, pending %v", applied, pending)
	}
}

func TestAViewNamesTheLeaderForAWhile(t *testing.T) {
	var v View
	now := time.UnixMilli(10_000_000)
	v.Take(&clusterpb.HeartbeatResponse{Members: []*clusterpb.Health{{Report: &clusterpb.Report{Node: "x"}, Role: state.RoleLeader, LastContactMs: 5}}}, now)
	if leader, ok := v.Leader(now.Add(time.Second), 3*time.Second); !ok || leader != "x" {
		t.Errorf("leader %q", leader)
	}
	if leader, ok := v.Leader(now.Add(time.Minute), 3*time.Second); ok || leader != "" {
		t.Errorf("an old word about the leader counts: %q", leader)
	}
	if got := v.Members(now.Add(time.Second))[0].GetLastContactMs(); got != 1005 {
		t.Errorf("last contact %d ms, want 1005", got)
	}
}

// A new leader must not consider members silent before they have had time to report.
func TestANewLeaderCallsNoMemberSilent(t *testing.T) {
	h := NewContacts(3 * time.Second)
	m := &clusterpb.Member{Name: "n2", Incarnation: 7}
	h.Forget()
	now := time.Now()
	if h.Copy().Silent(m, now) {
		t.Error("a leader of this moment calls a member silent")
	}
	if !h.Copy().Silent(m, now.Add(7*time.Second)) {
		t.Error("a member that was never heard is not called silent")
	}
	h.Put(&clusterpb.Report{Node: "n2", Incarnation: 7}, now.Add(6*time.Second), now)
	if h.Copy().Silent(m, now.Add(7*time.Second)) {
		t.Error("a member that was heard a second ago is called silent")
	}
}
