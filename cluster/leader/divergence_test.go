package leader

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestDivergedStatesDifferFromTheMajorityOfVoters(t *testing.T) {
	type hashes map[string][2]uint64 // per node: state hash at revision 9, and CheckState hash at revision 7
	for _, c := range []struct {
		name     string
		reports  hashes
		voters   int
		diverged string
		split    int
	}{
		{"all equal", hashes{"a": {1, 5}, "b": {1, 5}, "c": {1, 5}}, 3, "", 0},
		{"one differs", hashes{"a": {1, 5}, "b": {2, 5}, "c": {1, 5}}, 3, "b", 0},
		{"one differs at the check", hashes{"a": {0, 5}, "b": {0, 5}, "c": {0, 6}}, 3, "c", 0},
		{"one that has no vote differs", hashes{"a": {1, 0}, "b": {1, 0}, "d": {2, 0}}, 3, "d", 0},
		{"those without a vote are no majority", hashes{"a": {1, 0}, "d": {2, 0}, "e": {2, 0}, "f": {2, 0}}, 3, "", 0},
		{"all differ", hashes{"a": {1, 0}, "b": {2, 0}, "c": {3, 0}}, 3, "", 1},
		{"two of two", hashes{"a": {1, 0}, "b": {2, 0}}, 2, "", 1},
		{"too few are heard", hashes{"a": {1, 0}, "b": {2, 0}}, 3, "", 1},
		{"two and two of five", hashes{"a": {1, 0}, "b": {1, 0}, "c": {2, 0}, "d": {2, 0}}, 5, "", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			voters := map[string]bool{}
			for i := range c.voters {
				voters[string(rune('a'+i))] = true
			}
			var reports []*clusterpb.Report
			for node, h := range c.reports {
				reports = append(reports, &clusterpb.Report{Node: node, Applied: 9, StateHash: h[0], CheckRevision: 7, CheckHash: h[1]})
			}
			names, split := divergent(reports, voters)
			if got := strings.Join(slices.Sorted(maps.Keys(names)), ","); got != c.diverged || len(split) != c.split {
				t.Errorf("diverged %q, split at %d; want %q, split at %v", got, split, c.diverged, c.split)
			}
		})
	}
}

func TestDivergenceIsJudgedByTheMajorityOfTheVoters(t *testing.T) {
	report := func(node string, revision, hash uint64) *clusterpb.Report {
		return &clusterpb.Report{Node: node, Applied: revision, StateHash: hash}
	}
	voters := map[string]bool{"a": true, "b": true, "c": true}
	names, split := divergent([]*clusterpb.Report{
		report("a", 9, 1), report("b", 9, 1), report("c", 9, 2), report("d", 9, 3), report("e", 8, 7), report("f", 9, 1),
	}, voters)
	if len(names) != 2 || names["c"] != 9 || names["d"] != 9 || len(split) != 0 {
		t.Errorf("diverged %v, split %v; want c and d", names, split)
	}
	names, split = divergent([]*clusterpb.Report{report("a", 9, 1), report("b", 9, 2), report("c", 8, 3), report("d", 9, 1)}, voters)
	if len(names) != 0 || !slices.Equal(split, []uint64{9}) {
		t.Errorf("diverged %v, split %v; want a split at 9", names, split)
	}
	names, split = divergent([]*clusterpb.Report{report("a", 9, 1), report("b", 9, 0), report("c", 7, 3)}, voters)
	if len(names) != 0 || len(split) != 0 {
		t.Errorf("diverged %v, split %v; want none", names, split)
	}
}
