package scenarios

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// timedPhase is a phase of 200 writes, one per second, of which the first overlap a head compaction.
type timedPhase struct {
	compacting      int
	during, between time.Duration // latency of the writes
}

func latencyFindings(t *testing.T, timed ...timedPhase) []string {
	t.Helper()
	var phases []testbed.Phase
	var compactions testbed.Periods
	now := time.Unix(0, 0)
	for i, name := range []string{"before", "away", "healing", "after"} {
		compacted := now.Add(time.Duration(timed[i].compacting) * time.Second)
		compactions = append(compactions, testbed.Period{Began: now, Ended: compacted})
		phase := testbed.Phase{Name: name}
		for range 200 {
			took := timed[i].between
			if now.Before(compacted) {
				took = timed[i].during
			}
			phase.Writes = append(phase.Writes, load.Answer{Due: now, Began: now, Ended: now.Add(took), Status: http.StatusNoContent})
			now = now.Add(time.Second)
		}
		phases = append(phases, phase)
	}
	h := &healRun{Run: &testbed.Run{Say: t.Logf, Out: t.Output()}, block: time.Minute}
	h.judgeLatency(phases, compactions)
	return h.Findings()
}

func TestHealComparesWritesDuringAndBetweenCompactionsSeparately(t *testing.T) {
	const ms = time.Millisecond
	rare := timedPhase{compacting: 2, during: 40 * ms, between: 8 * ms}
	usual := timedPhase{compacting: 20, during: 40 * ms, between: 8 * ms}
	for _, c := range []struct {
		name            string
		before, healing timedPhase
		want            string
	}{
		{"a compaction takes more of a phase", rare, usual, ""},
		{"a phase has no compaction", usual, timedPhase{between: 8 * ms}, ""},
		{
			"repair slows writes less than a compaction does",
			usual,
			timedPhase{compacting: 20, during: 40 * ms, between: 13 * ms},
			"between store checks and head compactions in phase healing",
		},
		{
			"repair slows writes during a compaction",
			usual,
			timedPhase{compacting: 20, during: 61 * ms, between: 8 * ms},
			"during head compactions in phase healing",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := latencyFindings(t, c.before, c.before, c.healing, c.before)
			if c.want == "" && len(got) > 0 {
				t.Errorf("got %q, want no finding", got)
			}
			if c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
				t.Errorf("got %q, want one finding about writes %s", got, c.want)
			}
		})
	}
}
