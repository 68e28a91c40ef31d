package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// exportLine returns a line of VictoriaMetrics' export, with one value a minute.
func exportLine(metric string, start time.Time, values ...string) string {
	var times []string
	for i := range values {
		times = append(times, fmt.Sprint(start.Add(time.Duration(i)*time.Minute).UnixMilli()))
	}
	return fmt.Sprintf(`{"metric":{%s},"values":[%s],"timestamps":[%s]}`+"\n", metric, strings.Join(values, ","), strings.Join(times, ","))
}

func TestMovingFromVictoriaMetricsAsTheManualSays(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		text := exportLine(`"__name__":"old","größe":"ü"`, start, "1", `"Infinity"`, "null") + exportLine(`"größe":"ü","__name__":"old"`, start, "2")
		file := b.save("vm.jsonl.gz", text)
		guide := readDoc(t, "docs/move-from-victoriametrics.md")
		b.followGuide(strings.NewReplacer("vm.jsonl.gz", file, "team-a", "a").Replace(guide))
		require.Equal(t, "2 complete", b.result(0))
		for minute, want := range []string{"2", "+Inf"} {
			at := start.Add(time.Duration(minute) * time.Minute).Format(time.RFC3339)
			require.Contains(t, b.cli(0, "query", "-t", "a", "--time", at, "-o", "json", `old{"größe"="ü"}`), `"`+want+`"`)
		}
		require.Empty(t, b.query(0, "-t", "a", "--time", start.Add(3*time.Minute).Format(time.RFC3339), "old"), "null is a stale marker")

		out := b.importWith([]string{"--dry-run"}, file)
		require.Contains(t, out, "1 of them repeat a timestamp")
		require.Contains(t, out, "0 new, 1 already imported")
		require.Contains(t, b.importWith([]string{"-o", "json"}, file), `"repeated_samples": 1`)

		b.save("vm.jsonl.gz", exportLine(`"__name__":"old"`, start.Add(15*24*time.Hour), "1")+exportLine(`"__name__":"other"`, start.Add(15*24*time.Hour), "1")+text)
		out = b.importWith([]string{"--match", "old"}, file)
		require.Equal(t, "3 complete", b.result(0))
		b.undoImport(out)
		require.Equal(t, "2 complete", b.result(0))
		require.Contains(t, b.importWith(nil, file), "1 new, 1 already imported")
	})
}

func TestAFailedImportOfLinesLeavesNothingBehind(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		line := exportLine(fmt.Sprintf(`"__name__":"old","unique":%q`, b.dir), hourTwoMonthsAgo(), "1")
		_, msg, code := b.try(0, "bucket", "import", "-t", "a", b.save("cut.jsonl", line+line[:30]))
		require.Equal(t, 1, code)
		require.Contains(t, msg, "cut.jsonl: line 2: it is cut off")

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var temporary []string
		hook := &progressHook{prefix: "verifying"}
		hook.call = func() {
			id := matchIn(t, hook.text.String(), `reading 1/1 (\w+)`)
			temporary, _ = filepath.Glob(filepath.Join(os.TempDir(), "muster-import-*", id))
			cancel()
		}
		require.Equal(t, 1, b.importWithHook(ctx, hook, "--match", "old", b.save("whole.jsonl", line)))
		require.Contains(t, hook.text.String(), "the command was interrupted")
		require.Len(t, temporary, 1)
		require.NoDirExists(t, filepath.Dir(temporary[0]))
		require.Equal(t, "0 complete", b.result(0))
	})
}

func TestRenamingAMetricAsTheManualSays(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importWith(nil, b.save("lines", exportLine(`"__name__":"orders"`, hourTwoMonthsAgo(), "1", "2")))
		guide := sectionOf(t, "docs/imports.md", "Relabel history")
		guide += "\n```\n1 series would remain in the tenant under their old labels\n```\n"
		b.followGuide(strings.NewReplacer("team-a", "a", "orders.blocks", filepath.Join(b.dir, "blocks"), "orders_total", "old").Replace(guide))
		require.Equal(t, "2 complete", b.result(0))
		require.Empty(t, b.query(0, "-t", "a", "count_over_time(orders[1y])"))
	})
}

func TestAnImportWithOtherRulesIsAnotherImport(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := hourToImport(t, hourTwoMonthsAgo(), 1, "east", "north", "west")
		with := func(rules string, flags ...string) []string {
			return append(flags, "--relabel", b.save("rules.yml", rules))
		}
		const reverse = `[{source_labels: [site], regex: north, action: drop}, {source_labels: [site, dc], regex: east;1, target_label: site, replacement: zone}]`
		out := b.importWith(with(reverse, "--label", "dc=1"), dir)
		require.NotContains(t, out, "warning")
		require.Equal(t, "120 complete", b.result(0))
		require.Len(t, b.query(0, "-t", "a", `count_over_time(old{site="zone"}[1y])`), 1)
		require.Contains(t, b.importWith(with("# a comment\n"+reverse, "--label", "dc=1"), dir), "0 new, 1 already imported")

		other := b.importWith(with(strings.Replace(reverse, "zone", "area", 1), "--label", "dc=1"), dir)
		require.Equal(t, "180 complete", b.result(0))
		b.undoImport(out)
		require.Equal(t, "120 complete", b.result(0))
		b.undoImport(other)
		require.Equal(t, "0 complete", b.result(0))

		b.importWith(nil, dir)
		out = b.importWith(with(`[{regex: site, action: labeldrop}]`, "--dry-run"), dir)
		require.Contains(t, out, "1 series would be merged")
		require.Contains(t, out, "3 series would remain in the tenant")
		require.NotContains(t, out, "doubled")
		require.Contains(t, out, "imported 60 samples")
		require.Contains(t, b.importWith(with(`[{regex: sit, action: labeldrop}]`), dir), "--relabel changes no series")

		for rules, want := range map[string]string{
			`[{regex: __name__, action: labeldrop}]`: "the result has no metric name",
			`[{action: drop}]`:                       "check that --relabel does not drop all series",
			`[{action: rename}]`:                     "relabel rule 1: action",
		} {
			_, msg, code := b.try(0, append(with(rules, "bucket", "import", "-t", "a"), dir)...)
			require.NotZero(t, code)
			require.Contains(t, msg, want)
		}
	})
}

func TestRelabelRulesFollowTheSplit(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "tenant", "create", "west")
		b.cli(0, "settings", "set", "split_tenant_label=site")
		rules := b.save("rules.yml", `[{source_labels: [site], target_label: seen, replacement: "[$1]"}]`)
		b.importWith([]string{"--split", "--relabel", rules}, hourToImport(t, hourTwoMonthsAgo(), 1, "a", "west"))
		for _, tenant := range []string{"a", "west"} {
			require.Len(t, b.query(0, "-t", tenant, `count_over_time(old{seen="[]",site=""}[1y])`), 1)
		}
	})
}
