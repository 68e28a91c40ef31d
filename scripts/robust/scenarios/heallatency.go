package scenarios

import (
	"slices"

	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// maxHealP99 limits the ratio of p99 write latency to its baseline, on an otherwise idle machine.
const maxHealP99 = 1.5

// judgeLatency compares the p99 write latency of the phases with that of the first phase.
//
// It ignores writes that overlapped the test's reads of the stores. These reads get more expensive
// as the run goes on, and would be mistaken for the cost of repair.
func (h *healRun) judgeLatency(phases []testbed.Phase, compactions testbed.Periods) {
	phases = slices.Clone(phases)
	for i := range phases {
		_, phases[i].Writes = h.looks.Split(phases[i].Writes)
	}
	switch {
	case h.Scenario.limitOfGrowth:
		h.judgeLikeGrowth(phases)
	case h.block > 0:
		h.judgeWithCompactions(phases, compactions)
	default:
		h.judgeAgainstBaseline(phases, "between store checks")
	}
}

func (h *healRun) judgeAgainstBaseline(phases []testbed.Phase, when string) {
	before := phases[0].P99()
	for _, p := range phases[1:] {
		took := p.P99()
		h.RequireInTime(took.Seconds() <= maxHealP99*before.Seconds(), "p99 of writes %s in phase %s: %v, at most %.1f times the baseline of %v",
			when, p.Name, took, maxHealP99, before)
	}
}

// judgeWithCompactions gives the writes during head compactions their own baseline. With short
// blocks, all nodes compact at the same time on the same cores, and the slowest writes of any phase
// are among these. The p99 of all writes would show only how much of a phase the compactions took.
func (h *healRun) judgeWithCompactions(phases []testbed.Phase, compactions testbed.Periods) {
	during := slices.Clone(phases)
	between := slices.Clone(phases)
	for i, p := range phases {
		during[i].Writes, between[i].Writes = compactions.Split(p.Writes)
	}
	h.judgeAgainstBaseline(between, "between store checks and head compactions")
	h.judgeAgainstBaseline(during, "during head compactions")
}

func (h *healRun) judgeLikeGrowth(phases []testbed.Phase) {
	before := phases[0].P99()
	after := phases[3].P99()
	for _, p := range phases[1:3] {
		took := p.P99()
		ratio := took.Seconds() / max(before, after).Seconds()
		h.RequireInTime(ratio <= maxChangeP99, "p99 of writes between store checks in phase %s: %v, %.2f times the larger of %v before and %v after, at most %v (the aim is %v)",
			p.Name, took, ratio, before, after, maxChangeP99, aimChangeP99)
	}
}
