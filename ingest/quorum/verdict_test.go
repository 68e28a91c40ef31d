package quorum

import (
	"slices"
	"testing"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// ruling is the expected result for a sample, computed from the quorum rule.
type ruling struct {
	verdict verdict
	again   bool   // whether the sample must be rerouted
	reason  string // reason if the sample is refused
}

// judged is an independent implementation of the quorum rule. It computes a sample's
// result from the replicas' outcomes and the quorum size.
func judged(answers []peerpb.Outcome, quorum int) ruling {
	if len(answers) < quorum {
		return ruling{verdict: deferred} // there are fewer replicas than the quorum, so nothing is sent
	}
	count := map[peerpb.Outcome]int{}
	hurried := false // whether the quorum becomes impossible before any replica reports a moved slot
	for k, a := range answers {
		left := len(answers) - k
		hurried = hurried || count[peerpb.Outcome_STALE_SERIES] == 0 && count[peerpb.Outcome_STORED]+left < quorum &&
			blames(count)+left <= len(answers)-quorum && count[peerpb.Outcome_STORED]+count[peerpb.Outcome_CONFLICT]+left < quorum
		count[a]++
	}
	reason, most := "", 0
	for _, c := range []struct {
		outcome peerpb.Outcome
		reason  string
	}{
		{peerpb.Outcome_CONFLICT, "another value is held at that time"},
		{peerpb.Outcome_BAD_LABELS, "labels cannot be stored"},
		{peerpb.Outcome_BAD_HISTOGRAM, "histogram is not valid"},
		{peerpb.Outcome_SERIES_LIMIT, "series would be new and active_series is reached"},
	} {
		if count[c.outcome] > most {
			reason, most = c.reason, count[c.outcome]
		}
	}
	switch {
	case count[peerpb.Outcome_STORED] >= quorum:
		return ruling{verdict: acked}
	case blames(count) > len(answers)-quorum:
		return ruling{verdict: refused, reason: reason}
	case count[peerpb.Outcome_STALE_SERIES] > 0 && !hurried:
		return ruling{verdict: open, again: true}
	case count[peerpb.Outcome_STORED]+count[peerpb.Outcome_CONFLICT] >= quorum: // a quorum has some value at that timestamp
		return ruling{verdict: refused, reason: account.ByReplicas(refusalClasses[conflict], 1, "", 0).Text}
	default:
		return ruling{verdict: deferred}
	}
}

func blames(count map[peerpb.Outcome]int) int {
	return count[peerpb.Outcome_CONFLICT] + count[peerpb.Outcome_BAD_LABELS] + count[peerpb.Outcome_BAD_HISTOGRAM] + count[peerpb.Outcome_SERIES_LIMIT]
}

// TestVerdictOfEveryCombinationOfAnswers tries every combination and order of outcomes, for each
// replication factor, quorum and number of replicas.
func TestVerdictOfEveryCombinationOfAnswers(t *testing.T) {
	testkit.Long(t)
	outcomes := append([]peerpb.Outcome{peerpb.Outcome_STALE_SERIES}, allOutcomes...)
	all := 0
	for rf := 1; rf <= ring.MaxReplicas; rf++ {
		for _, mode := range modes {
			quorum := mode.Quorum(rf)
			for replicas := range rf + 1 {
				writetest.Combinations(outcomes, replicas, func(answers []peerpb.Outcome) {
					all++
					if got, want := counted(answers, quorum), judged(answers, quorum); got != want {
						t.Fatalf("RF %d, %s (%d), answers %v: %+v, want %+v", rf, mode, quorum, answers, got, want)
					}
				})
			}
		}
	}
	if all < 3*(8+64+512+4096+32768) {
		t.Errorf("only %d combinations", all)
	}
}

// silent represents a replica that does not respond in time.
const silent = peerpb.Outcome(99)

// A conflict is final once a quorum of replicas has a value at that timestamp. The sample stays
// undecided while a replica that has not responded could still complete its quorum.
func TestConflictIsFinalOnceAQuorumHasAValue(t *testing.T) {
	outcomes := []peerpb.Outcome{peerpb.Outcome_STORED, peerpb.Outcome_CONFLICT, peerpb.Outcome_HOLE, peerpb.Outcome_FAILED, silent}
	for rf := 1; rf <= ring.MaxReplicas; rf++ {
		for _, mode := range modes {
			quorum := mode.Quorum(rf)
			writetest.Combinations(outcomes, rf, func(answers []peerpb.Outcome) {
				count := map[peerpb.Outcome]int{}
				for _, a := range answers {
					count[a]++
				}
				stored, conflicts := count[peerpb.Outcome_STORED], count[peerpb.Outcome_CONFLICT]
				want := ruling{verdict: deferred}
				switch {
				case stored >= quorum:
					want = ruling{verdict: acked}
				case stored+conflicts >= quorum, conflicts > rf-quorum:
					want = ruling{verdict: refused, reason: account.ByReplicas(refusalClasses[conflict], 1, "", 0).Text}
				}
				if got := counted(answers, quorum); got != want {
					t.Fatalf("RF %d, %s (%d), answers %v: %+v, want %+v", rf, mode, quorum, answers, got, want)
				}
				early := trackerOf(answers, quorum)
				if v := early.samples; v != nil && v[0].verdict == refused && stored+count[silent] >= quorum {
					t.Fatalf("RF %d, %s (%d), answers %v: refused before all have answered", rf, mode, quorum, answers)
				}
			})
		}
	}
}

// counted returns the tracker's result for a sample with the given replica outcomes.
func counted(answers []peerpb.Outcome, quorum int) ruling {
	tl := trackerOf(answers, quorum)
	again := len(tl.takeStale()) == 1
	if slices.Contains(answers, silent) {
		tl.deferUndecided(nil)
	}
	tl.refuseSettled()
	sum := tl.sum()
	switch {
	case tl.undecided > 0:
		return ruling{verdict: open, again: again}
	case sum.stored == 1:
		return ruling{verdict: acked}
	case sum.deferred == 1:
		return ruling{verdict: deferred}
	}
	for class, n := range sum.refused {
		if n == 1 {
			return ruling{verdict: refused, reason: account.ByReplicas(refusalClasses[class], 1, "", 0).Text}
		}
	}
	return ruling{verdict: 99}
}

// trackerOf returns a tracker that has counted the given outcomes for one sample.
func trackerOf(answers []peerpb.Outcome, quorum int) *tracker {
	tl := newTracker(&wire.Batch{Frames: []byte{byte(wire.Floats)}, Series: []wire.Series{{Samples: 1}}, Samples: 1})
	p := plan{vote: func(uint32) (int, int) { return len(answers), quorum }}
	if len(answers) < quorum {
		p.short = []uint32{0}
	} else {
		p.shares = []share{{hi: 1, samples: 1}}
	}
	tl.openVotes(&p, 0)
	for _, a := range answers {
		switch {
		case len(p.shares) == 0, a == silent: // no share was sent, or the replica does not respond
		case a == peerpb.Outcome_STORED:
			tl.countStored(&p.shares[0])
		default:
			tl.countOutcomes(&p.shares[0], func(int) peerpb.Outcome { return a })
		}
	}
	return tl
}
