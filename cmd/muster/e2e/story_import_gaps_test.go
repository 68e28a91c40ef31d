package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// writeMinutes writes a value of the metric old once a minute.
func (b *historyBed) writeMinutes(series string, start time.Time, n int, value float64) {
	var all []sample
	for i := range n {
		all = append(all, sample{labels.FromStrings("__name__", "old", "series", series), start.Add(time.Duration(i) * time.Minute).UnixMilli(), value})
	}
	b.write(0, "a", all...)
}

func idleLine(series string, start time.Time, n int, value string) string {
	return exportLine(fmt.Sprintf(`"__name__":"old","series":%q`, series), start, slices.Repeat([]string{value}, n)...)
}

func TestAnImportOfLinesFillsOnlyGapsAndInventsNoReset(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		const exact = 1428.5717619047619
		start := time.Now().Add(-5 * time.Hour).Truncate(time.Minute)
		rounded := map[string]string{"above": "1428.57176191", "below": "1428.5717619", "real": "1428.5717621"}
		var text strings.Builder
		for series, value := range rounded {
			b.writeMinutes(series, start.Add(time.Hour), 60, exact)
			b.writeMinutes(series, start.Add(3*time.Hour), 60, exact)
			text.WriteString(idleLine(series, start, 300, value))
			text.WriteString(idleLine(series, hourTwoMonthsAgo(), 10, value))
		}
		file := b.save("vm.jsonl", text.String())
		require.Contains(t, b.importWith([]string{"--dry-run"}, file), "left out 360 samples")
		out := b.importWith(nil, file)
		require.NotContains(t, out, "warning")
		require.Contains(t, out, "imported 570 samples")
		require.Contains(t, out, "corrected 250 values")
		require.Equal(t, "930 complete", b.result(0))
		require.Zero(t, b.scalar("a", `sum(resets(old{series!="real"}[1y]))`))
		require.InDelta(t, 2, b.scalar("a", `resets(old{series="real"}[1y])`), 0, "a fall by more than the rounding stays")
		require.InDelta(t, 1428.5717619, b.scalar("a", `min_over_time(old{series="below"}[1y])`), 0, "a value that causes no reset stays")

		// VictoriaMetrics changes the last digits when it merges its parts.
		b.save("vm.jsonl", strings.ReplaceAll(text.String(), "1428.5717619,", "1428.5717619000002,")+idleLine("above", start.Add(300*time.Minute), 1, "1500"))
		require.Contains(t, b.importWith(nil, file), "imported 1 samples")
		require.Equal(t, "931 complete", b.result(0))
		require.Contains(t, b.cli(0, "tenant", "export", "a", t.TempDir()), "931 samples")
	})
}

func TestRoundingWithinAnExportCausesNoReset(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		text := idleLine("idle", start, 5, "12.3") + idleLine("idle", start.Add(30*24*time.Hour), 5, "12.299999999999") +
			exportLine(`"__name__":"old","series":"whole"`, start, "5000000000000", "4999999999999", "0", "+Inf")
		require.Contains(t, b.importWith(nil, b.save("vm.jsonl", text)), "corrected 5 values")
		require.Zero(t, b.scalar("a", `resets(old{series="idle"}[1y])`))
		require.InDelta(t, 2, b.scalar("a", `resets(old{series="whole"}[1y])`), 0)
	})
}

func TestAnImportOfLinesRestoresALostBlock(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		file := b.save("vm.jsonl", idleLine("x", hourTwoMonthsAgo(), 10, "1"))
		b.loseBlocks(b.importAsBlock(file))
		b.importWith(nil, file)
		b.await("the samples are back", func() bool { return b.result(0) == "10 complete" })
	})
}

func TestAConflictBetweenImportsNamesTheBucket(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importWith(nil, hourToImport(t, start, 1, "east"))
		b.importWith(nil, hourToImport(t, start, 2, "east"))
		for _, command := range [][]string{{"query", "-t", "a", "sum_over_time(old[1y])"}, {"tenant", "export", "a", t.TempDir()}} {
			_, msg, _ := b.try(0, command...)
			require.Contains(t, msg, "imports or backfills overlap")
			require.NotContains(t, msg, "not responding")
		}
	})
}

func TestASplitImportPrintsEachWarningOnce(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		sites := []string{"a", "b", "c", "d"}
		for _, id := range sites[1:] {
			b.cli(0, "tenant", "create", id)
		}
		b.cli(0, "settings", "set", "split_tenant_label=site")
		b.importWith([]string{"--split"}, hourToImport(t, hourTwoMonthsAgo(), 1, sites...))
		out := b.importWith([]string{"--split", "--dry-run"}, hourToImport(t, hourTwoMonthsAgo(), 2, sites...))
		require.Equal(t, 2, strings.Count(out, "warning:"), out)
		require.Contains(t, out, "tenants b, c, d have the same warning as tenant a")
	})
}
