package compaction

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// row returns adjacent blocks of one byte each that start at the epoch.
func row(count int, width int64) (all []catalogue.Block) {
	for i := range int64(count) {
		all = append(all, catalogue.Block{
			ID: ulid.MustNew(uint64(i+1), nil), Tenant: "a", Owner: 1, Sources: 1, Bytes: 1,
			MinTime: i * width, MaxTime: (i + 1) * width, UploadedMs: (i + 1) * width,
		})
	}
	return all
}

func plannerAt(now int64) Planner {
	return Planner{Tenant: "a", Incarnation: 1, NowMs: now, MaxBytes: layout.MaxRewriteBytes}
}

func listingOf(blocks []catalogue.Block) *catalogue.Catalogue {
	return catalogue.New(catalogue.Header{}, slices.Clone(blocks))
}

// describe returns each job's window in hours, and its number of inputs.
func describe(p Planner, blocks []catalogue.Block) (jobs []string) {
	for _, j := range p.Plan(listingOf(blocks)) {
		jobs = append(jobs, fmt.Sprintf("%d-%d:%d", j.Key.start/hour, (j.Key.start+j.Key.width)/hour, len(j.Inputs)))
	}
	return jobs
}

func TestTheLargestClosedWindowIsMerged(t *testing.T) {
	blocks := row(9, 2*hour)
	require.Empty(t, describe(plannerAt(14*hour-1), blocks))
	require.Equal(t, []string{"0-8:4"}, describe(plannerAt(14*hour), blocks))
	require.Equal(t, []string{"0-8:4", "8-16:4"}, describe(plannerAt(54*hour-1), blocks))
	require.Equal(t, []string{"0-48:9"}, describe(plannerAt(54*hour), blocks))
	require.Equal(t, []string{"0-336:9"}, describe(plannerAt(342*hour), blocks))
}

func TestOnlyBlocksOfOneKindAreMerged(t *testing.T) {
	for name, change := range map[string]func(*catalogue.Block){
		"marked":        func(b *catalogue.Block) { b.Marked = true },
		"no-compact":    func(b *catalogue.Block) { b.NoCompact = true },
		"foreign":       func(b *catalogue.Block) { b.Owner = 0 },
		"other owner":   func(b *catalogue.Block) { b.Owner = 2 },
		"downsampled":   func(b *catalogue.Block) { b.Resolution = 300_000 },
		"other labels":  func(b *catalogue.Block) { b.Stream = 1 },
		"imported":      func(b *catalogue.Block) { b.Imported = true },
		"other form":    func(b *catalogue.Block) { b.Form = exported.Marked },
		"across border": func(b *catalogue.Block) { b.MinTime = -1 },
	} {
		blocks := row(3, 2*hour)
		change(&blocks[0])
		require.Equal(t, []string{"0-8:2"}, describe(plannerAt(day), blocks), name)
	}
}

func TestLateBlocksAreMergedAtMostDaily(t *testing.T) {
	blocks := row(3, 2*hour)
	blocks[0].Compacted, blocks[0].UploadedMs = true, 20*day
	require.Empty(t, describe(plannerAt(21*day-1), blocks))
	require.Equal(t, []string{"0-336:3"}, describe(plannerAt(21*day), blocks))
}

func TestOversizedWindowsAreDivided(t *testing.T) {
	blocks, p := row(4, day), plannerAt(20*day)
	blocks[0].Bytes = layout.MaxRewriteBytes - 3
	require.Equal(t, []string{"0-336:4"}, describe(p, blocks))
	blocks[0].Bytes++
	require.Equal(t, []string{"0-48:2", "48-96:2"}, describe(p, blocks))
	p.MaxBytes = 2
	require.Equal(t, []string{"48-96:2"}, describe(p, blocks))
	require.Len(t, describe(plannerAt(20*day), row(168, 2*hour)), 7)
	require.Equal(t, []string{"0-8:64"}, describe(plannerAt(20*day), row(100, minute)))
}

func TestACoveredBlockIsMarkedOnlyIfItsCoverPrecedesIt(t *testing.T) {
	blocks := row(2, 2*hour)
	blocks[0].CoveredBy = blocks[1].ID
	require.Equal(t, []string{"0-8:2"}, describe(plannerAt(day), blocks))
	blocks[1].Sources++
	jobs := plannerAt(day).Plan(listingOf(blocks))
	require.Len(t, jobs, 1)
	require.Equal(t, blocks[:1], jobs[0].Inputs)
	require.Equal(t, &blocks[1], jobs[0].Replacement)
}

func TestAFailedJobHoldsUpOnlyItsSmallestWindow(t *testing.T) {
	listed, one := listingOf(row(8, 2*hour)), &tenant{}
	var status Status
	for range 10 {
		status = Status{}
		one.planJob(plannerAt(20*day), listed, &status)
		switch job := one.next; {
		case job == nil:
		case job.Inputs[0].MinTime == 0:
			one.failed[job.Key] = failure{}.again(layout.ErrTooLarge)
		default:
			one.finished = append(one.finished, finishedJob{job.Inputs, 20 * day})
		}
	}
	require.Len(t, one.finished, 1)
	require.Equal(t, Status{PendingJobs: 1, DueMs: 14 * hour, Failures: []error{layout.ErrTooLarge}}, status)
}

func TestANodesFailureMovesOnlyItsTenants(t *testing.T) {
	nodes, counts := []string{"n1", "n2", "n3", "n4", "n5"}, map[string]int{}
	for i := range 1000 {
		id := fmt.Sprint("tenant-", i)
		node := NodeFor(nodes, id)
		counts[node]++
		require.Equal(t, node != "n1", node == NodeFor(nodes[1:], id))
	}
	for _, node := range nodes {
		require.InDelta(t, 200, counts[node], 50)
	}
}

func TestImportedBlocksAreMergedOnlyAfterTheTimeToUndo(t *testing.T) {
	blocks := row(2, 2*hour)
	jobsAt := func(now int64) []Job {
		p := plannerAt(now)
		p.UndoMs = 3 * day
		return p.Plan(listingOf(blocks))
	}
	blocks[1].UploadedMs = 100 * day
	require.Len(t, jobsAt(100*day+settleDelay), 1, "uploads do not wait")
	blocks[0].Imported, blocks[1].Imported = true, true
	require.Empty(t, jobsAt(103*day-1))
	require.Equal(t, 103*day, jobsAt(103 * day)[0].DueMs, "the wait is no lag")
	blocks[1].Compacted, blocks[1].LastMs, blocks[1].UploadedMs = true, 100*day, 101*day // an erasure
	require.Empty(t, jobsAt(103*day-1))
	require.Len(t, jobsAt(103*day), 1)
}
