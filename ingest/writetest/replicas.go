package writetest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// Table distributes slots over n stores, round robin, with rf replicas each.
func Table(t testing.TB, slots, n, rf, quorum int, rev uint64) *ring.Table {
	t.Helper()
	empty, err := ring.Empty(slots, quorum, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	var steps []ring.Step
	for s := range slots {
		var set ring.Set
		for r := range rf {
			set = set.With(ring.Store((s+r)%n + 1))
		}
		steps = append(steps, ring.Step{Slot: s, Replicas: set, Quorum: quorum})
	}
	table, err := empty.Apply(steps, rev, 0)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// Combinations calls f with every sequence of n outcomes, with repetition.
func Combinations(outcomes []peerpb.Outcome, n int, f func([]peerpb.Outcome)) {
	chosen := make([]peerpb.Outcome, n)
	var choose func(int)
	choose = func(i int) {
		if i == n {
			f(chosen)
			return
		}
		for _, o := range outcomes {
			chosen[i] = o
			choose(i + 1)
		}
	}
	choose(0)
}

// Minutes formats the time ranges in which a store has missed samples as Unix minutes, such as "3
// 5-7".
func Minutes(a *peerpb.MissedResponse) string {
	var out []string
	for _, in := range a.Times {
		from, to := in.MinTime/60_000, in.MaxTime/60_000
		if in.MinTime%60_000 != 0 || in.MaxTime%60_000 != 59_999 {
			return fmt.Sprintf("%d to %d are not whole minutes", in.MinTime, in.MaxTime)
		}
		out = append(out, fmt.Sprint(from))
		if to > from {
			out[len(out)-1] += fmt.Sprint("-", to)
		}
	}
	return strings.Join(out, " ")
}
