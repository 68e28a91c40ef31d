package state

import (
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestLatenessDependsOnTheWriteTime(t *testing.T) {
	h := newCluster(t, 1, 1)
	usual := h.state.WidestWindow()
	before := h.now
	h.do(&clusterpb.AcceptLate{LatenessMs: 16 * hour, ForMs: Day})
	begin := h.now
	for _, c := range []struct {
		what     string
		from, to int64
		want     int64
	}{
		{"written before", testTime, before, usual},
		{"written across the beginning", testTime, begin, 16 * hour},
		{"written meanwhile", begin + hour, begin + hour, 16 * hour},
		{"written until now", begin + hour, begin + 100*Day, 16 * hour},
		{"written afterwards", begin + Day + 1, begin + 100*Day, usual},
	} {
		if got := h.state.Lateness(c.from, c.to); got != c.want {
			t.Errorf("%s: %dms, not %dms", c.what, got, c.want)
		}
	}
	// A repeated request from another node changes nothing.
	if res := h.do(&clusterpb.AcceptLate{LatenessMs: 8 * hour, ForMs: Day}); res.Changed.Settings || len(h.state.Cluster().GetLatePeriods()) != 1 {
		t.Fatalf("asked again: %v", h.state.Cluster().GetLatePeriods())
	}
	h.now += 13 * hour
	h.do(&clusterpb.AcceptLate{LatenessMs: 16 * hour, ForMs: Day})
	if p := h.state.Cluster().GetLatePeriods(); len(p) != 1 || p[0].GetBeginMs() != begin || p[0].GetEndMs() != h.now+Day {
		t.Fatalf("extended: %v", p)
	}
	h.refused(clusterpb.Refusal_INVALID, "lateness", &clusterpb.AcceptLate{ForMs: Day})
	h.refused(clusterpb.Refusal_INVALID, "for", &clusterpb.AcceptLate{LatenessMs: hour, ForMs: 8 * Day})
}

func TestLatePeriodsAreMerged(t *testing.T) {
	h := newCluster(t, 1, 1)
	first := h.now + 1000
	for i := range 3 * maxLatePeriods {
		h.now += 2 * Day
		if i == 0 {
			first = h.now + 1000
		}
		h.do(&clusterpb.AcceptLate{LatenessMs: 4*hour + int64(i), ForMs: Day})
	}
	if n := len(h.state.Cluster().GetLatePeriods()); n != maxLatePeriods {
		t.Fatalf("%d periods", n)
	}
	if got := h.state.Lateness(first, first); got < 4*hour {
		t.Fatalf("the first is forgotten: %dms", got)
	}
}

// TestRecoveryAssumesLateSamples checks that after a cluster recovery, late samples are assumed for
// the period whose changes were lost, because an AcceptLate command may have been among them.
func TestRecoveryAssumesLateSamples(t *testing.T) {
	h := newCluster(t, 1, 2)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureLateSamples)})
	known := h.now
	h.now += hour
	h.do(&clusterpb.RecoverCluster{Node: "n1", Known: h.rev, KnownMs: known})
	if got := h.state.Lateness(known+minute, known+minute); got != OutageBacklog {
		t.Fatalf("in the lost time: %dms", got)
	}
	if got := h.state.Lateness(h.now+minute, h.now+minute); got != h.state.WidestWindow() {
		t.Fatalf("after it: %dms", got)
	}
}
