package health

import (
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TestAGapToleratesNoFailureUntilItIsFilled checks that complete query results need all other
// replicas while one store is missing samples.
func TestAGapToleratesNoFailureUntilItIsFilled(t *testing.T) {
	for _, nodes := range [][]string{{"n1", "n2", "n3"}, {"n1", "n2", "n3", "n4", "n5"}} {
		k := newKeepers(t, 3, nodes...)
		k.now += 10 * state.Day
		healths := func(minutes map[string][2]int64, silent ...string) []*clusterpb.Health {
			all := k.healths(silent...)
			for _, h := range all {
				if m, ok := minutes[h.GetReport().GetNode()]; ok {
					h.Report.Gaps = []*clusterpb.Gap{{Ring: k.state.Ring(state.DefaultRing).Spec.GetId(), BeginMs: k.now - m[0]*minute, EndMs: k.now - m[1]*minute, PowerCut: true}}
				}
			}
			return all
		}
		for _, c := range []struct {
			what      string
			gaps      map[string][2]int64
			tolerance int
			limit     string
		}{
			{"no gap", nil, 1, ""},
			{"a gap of n3", map[string][2]int64{"n3": {6, 5}}, 0, "queries for recent samples of ring default need n1, "},
			{"a gap before there was a cluster", map[string][2]int64{"n3": {60 * 24 * 60, 59 * 24 * 60}}, 1, ""},
			{"gaps at different times", map[string][2]int64{"n2": {60 * 24 * 5, 60*24*5 - 1}, "n3": {6, 5}}, 0, "queries for recent samples"},
			{"a gap of all", map[string][2]int64{"n1": {6, 5}, "n2": {6, 5}, "n3": {6, 5}, "n4": {6, 5}, "n5": {6, 5}}, 0, "queries for recent samples of ring default need n"},
			{"one of two nodes that lost power together", map[string][2]int64{"n1": {6, 5}, "n3": {6, 4}}, 0, "queries for recent samples of ring default need n"},
		} {
			all := healths(c.gaps)
			if got := FailureTolerance(k.state, all, k.now); got != c.tolerance {
				t.Errorf("%d nodes, %s: %d may fail, want %d", len(nodes), c.what, got, c.tolerance)
			}
			if got := ReadLimit(k.state, all, k.now); !strings.HasPrefix(got, c.limit) || c.limit == "" && got != "" {
				t.Errorf("%d nodes, %s: no node may fail because %q, want %q", len(nodes), c.what, got, c.limit)
			}
		}
		gap := map[string][2]int64{"n3": {6, 5}}
		other := healths(gap)
		for _, h := range other {
			for _, g := range h.GetReport().GetGaps() {
				g.Ring++
			}
		}
		if got := FailureTolerance(k.state, other, k.now); got != 1 {
			t.Errorf("%d nodes, a gap in another ring: %d may fail", len(nodes), got)
		}
		if text := ReadLimit(k.state, healths(gap), k.now); !strings.HasSuffix(text, " until n3 has fetched its missing samples") {
			t.Errorf("%d nodes, a gap of n3: no node may fail because %q", len(nodes), text)
		}
		if text := k.found(Unavailable, healths(gap)); text != "" {
			t.Errorf("%d nodes, a gap of n3: %q", len(nodes), text)
		}
		if text := k.found(Unavailable, healths(gap, "n1")); text == "" {
			t.Errorf("%d nodes, a gap of n3 and n1 stopped: answers are called complete", len(nodes))
		}
	}
}
