package leader

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestPlansEndWithTheirMoves(t *testing.T) {
	f := newTestFacts(t)
	s := &slotMoves{metrics: NewMetrics(), gather: func() *Facts { return f.Facts }, plans: map[planKey]targetPlan{{ring: 99}: {}}}
	if err := s.run(t.Context()); err != nil || len(s.plans) > 0 {
		t.Errorf("%v, the plans of %d deleted rings are kept", err, len(s.plans))
	}
}

// A leader that is being removed tries to transfer leadership before it moves slots, even if its
// removal starts in the middle of a round.
func TestALeaderThatLeavesHandsOverBeforeSlotsMove(t *testing.T) {
	f := newTestFacts(t, "n2", "n3", "n4")
	f.apply(clustertest.Removal("n1"))
	moves := 0
	s := &slotMoves{
		log: slog.New(slog.DiscardHandler), metrics: NewMetrics(), gather: func() *Facts { return f.Facts }, plans: map[planKey]targetPlan{},
		budget: newMoveBudget(time.Second), commit: func(context.Context, *clusterpb.Command) error { moves++; return nil },
	}
	if err := s.run(t.Context()); err != nil || moves > 0 {
		t.Errorf("%v, %d changes before it has tried to hand over", err, moves)
	}
	s.leaving = true // the leader has tried to resign, but no other node can take over
	if err := s.run(t.Context()); err != nil || moves != 1 {
		t.Errorf("%v, %d changes once it has tried, want 1", err, moves)
	}
}

func TestMoveRate(t *testing.T) {
	member := func(contact time.Duration, processors uint32) *clusterpb.Health {
		return &clusterpb.Health{LastContactMs: contact.Milliseconds(), Report: &clusterpb.Report{Processors: processors}}
	}
	live, fresh := 100*time.Millisecond, time.Second
	for name, c := range map[string]struct {
		setting int64
		members []*clusterpb.Health
		want    float64
	}{
		"nobody was heard":               {20_000, nil, 20_000},
		"large machines: the setting":    {20_000, []*clusterpb.Health{member(live, 64), member(live, 32)}, 20_000},
		"the smallest machine decides":   {20_000, []*clusterpb.Health{member(live, 64), member(live, 2)}, 2 * seriesPerCPU},
		"a slower setting":               {500, []*clusterpb.Health{member(live, 2)}, 500},
		"an older release does not tell": {20_000, []*clusterpb.Health{member(live, 0), member(live, 8)}, seriesPerCPU},
		"a member that does not answer":  {20_000, []*clusterpb.Health{member(time.Minute, 1), member(live, 4)}, 4 * seriesPerCPU},
		"a member that was never heard":  {20_000, []*clusterpb.Health{member(-time.Millisecond, 1), member(live, 4)}, 4 * seriesPerCPU},
	} {
		t.Run(name, func(t *testing.T) {
			if got := moveRate(c.setting, c.members, fresh); got != c.want {
				t.Errorf("%v series a second, want %v", got, c.want)
			}
		})
	}
}
