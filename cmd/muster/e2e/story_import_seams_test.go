package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// Two ways in which VictoriaMetrics rounds the value of an idle counter.
const (
	idleAbove = "1428.57176191"
	idleBelow = "1428.5717619"
)

// eventLine has the value 1 at some seconds after start.
func eventLine(start time.Time, seconds ...int) string {
	var values, times []string
	for _, s := range seconds {
		values = append(values, "1")
		times = append(times, fmt.Sprint(start.Add(time.Duration(s)*time.Second).UnixMilli()))
	}
	return fmt.Sprintf(`{"metric":{"__name__":"old"},"values":[%s],"timestamps":[%s]}`+"\n", strings.Join(values, ","), strings.Join(times, ","))
}

func (b *historyBed) requireNoConflict() {
	b.t.Helper()
	out, msg, code := b.try(0, "tenant", "export", "a", b.t.TempDir())
	require.Zero(b.t, code, out+msg)
}

func TestLinesImportedDuringAPendingDeletionCauseNoConflictAfterItsUndo(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, b.save("first.jsonl", idleLine("x", start, 60, idleBelow)))
		b.cli(0, "series", "delete", "-t", "a", "old")
		id := b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()[0].GetId()
		b.try(0, "bucket", "import", "-t", "a", b.save("vm.jsonl", idleLine("x", start, 60, idleAbove))) // it may refuse
		b.cli(0, "series", "undelete", "-t", "a", fmt.Sprint(id))
		b.awaitListing()
		b.requireNoConflict()
	})
}

func TestLinesThatRestoreALostBlockLeaveIntactSeriesAlone(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, b.save("first.jsonl", idleLine("intact", start, 60, idleBelow)))
		file := b.save("vm.jsonl", idleLine("intact", start, 60, idleAbove)+idleLine("lost", start, 60, "1"))
		b.loseBlocks(b.importAsBlock(file))
		b.importWith(nil, file)
		b.awaitListing()
		out, msg, _ := b.try(0, "query", "-t", "a", `max_over_time(old{series="intact"}[1y])`)
		require.NotContains(t, out+msg, "different values")
		b.requireNoConflict()
	})
}

func TestAnImportOfLinesFailsIfTheBucketIsNotRead(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, b.save("first.jsonl", idleLine("x", start, 60, idleAbove)))
		b.cli(0, "settings", "set", "history=off")
		b.awaitListing()
		b.try(0, "bucket", "import", "-t", "a", b.save("second.jsonl", idleLine("x", start, 61, idleBelow))) // it may refuse
		b.cli(0, "settings", "set", "history=read")
		b.awaitListing()
		b.requireNoConflict()
	})
}

func TestAnExportInTwoPartsLosesNoIrregularSample(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, b.save("first.jsonl", eventLine(start, -7200, -3000, -10)))
		b.importWith(nil, b.save("second.jsonl", eventLine(start, 10, 2000, 9000)))
		require.Equal(t, "6 complete", b.result(0))
	})
}

func TestLinesFillAGapOfAnIrregularSeriesWithTheSameTimestamps(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := time.Now().Add(-5 * time.Hour).Truncate(time.Minute)
		for _, s := range []time.Duration{0, 240, 480, 720} { // the burst after 240 did not arrive
			b.write(0, "a", sample{labels.FromStrings("__name__", "old"), start.Add(s * time.Second).UnixMilli(), 1})
		}
		b.importWith(nil, b.save("vm.jsonl", eventLine(start, 0, 240, 300, 310, 320, 330, 340, 480, 720)))
		require.Equal(t, "9 complete", b.result(0))
	})
}

func TestRoundingCausesNoResetBetweenSeriesThatRelabellingJoins(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		rules := b.save("rules.yml", "- {action: labeldrop, regex: series}\n")
		text := idleLine("before", start, 10, idleAbove) + idleLine("renamed", start.Add(10*time.Minute), 10, idleBelow)
		b.importWith([]string{"--relabel", rules}, b.save("vm.jsonl", text))
		require.Zero(t, b.scalar("a", `resets(old[1y])`))
	})
}

func TestRoundingCausesNoResetAfterABlockThatAddsOnlyAStaleMarker(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, b.save("first.jsonl", idleLine("x", start, 10, idleAbove)))
		text := idleLine("x", start, 10, idleAbove) + idleLine("x", start.Add(10*time.Minute), 1, "null") + idleLine("x", start.Add(30*24*time.Hour), 10, idleBelow)
		b.importWith(nil, b.save("second.jsonl", text))
		require.Zero(t, b.scalar("a", `resets(old[1y])`))
	})
}

func TestARepeatOfCorrectedLinesFailsForALaterDeletion(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		file := b.save("vm.jsonl", idleLine("x", start, 10, idleAbove)+idleLine("x", start.Add(10*time.Minute), 10, idleBelow))
		b.importWith(nil, file)
		b.cli(0, "series", "delete", "-t", "a", "old")
		b.failToImport(file)
	})
}
