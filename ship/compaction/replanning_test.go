package compaction

import (
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

const replanMs = 20 * day

func uploadsAt(starts ...int64) (blocks []catalogue.Block) {
	for _, start := range starts {
		end := start + 2*hour
		blocks = append(blocks, catalogue.Block{ID: ulid.MustNew(uint64(end), nil), Tenant: "a", Owner: 1, Sources: 1, MinTime: start, MaxTime: end, UploadedMs: end})
	}
	return blocks
}

func replan(of *tenant, listedMs int64, blocks []catalogue.Block) {
	planner := Planner{Tenant: "a", Incarnation: 1, NowMs: replanMs, MaxBytes: layout.MaxRewriteBytes}
	of.planJob(planner, catalogue.New(catalogue.Header{ListedMs: listedMs}, blocks), &Status{})
}

func TestAFinishedJobIsNotRepeatedWithACatalogueFromTheFuture(t *testing.T) {
	a, blocks := &tenant{id: "a"}, uploadsAt(0, 2*hour)
	replan(a, replanMs+minute/2, blocks)
	a.finished = append(a.finished, finishedJob{a.next.Inputs, replanMs})
	replan(a, replanMs+minute/2, blocks)
	require.True(t, a.next == nil, "Run repeats the job without a pause")
}

func TestAFailedWindowStaysDividedAfterItsFirstSmallerMerge(t *testing.T) {
	a, blocks := &tenant{id: "a"}, uploadsAt(0, 2*hour, 2*day, 2*day+2*hour)
	replan(a, replanMs, blocks)
	whole := a.next.Key
	a.failed[whole] = failure{}.again(layout.ErrTooLarge)
	replan(a, replanMs, blocks)
	require.Equal(t, blocks[:2], a.next.Inputs)

	blocks[0].Marked = true
	blocks[1].MinTime, blocks[1].Compacted, blocks[1].UploadedMs = 0, true, replanMs-10*minute
	replan(a, replanMs, blocks)
	require.NotNil(t, a.next, "the second window waits for a day; remembered failures: %d", len(a.failed))
	require.Contains(t, a.failed, whole)
}
