package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

type previewedEntry struct {
	Series, Metrics int64
	BytesPerDay     int64    `json:"bytes_per_day"`
	RecordingRules  []string `json:"recording_rules"`
	Largest         []struct {
		Name        string
		Series      int64
		BytesPerDay int64 `json:"bytes_per_day"`
	} `json:"largest_metrics"`
}

// previewList returns the entries and warnings in the dry run of a list for tenant a.
func (b *bed) previewList(list string) ([]previewedEntry, string) {
	b.t.Helper()
	var got struct {
		Effect   struct{ Rules []previewedEntry } `json:"series_retention"`
		Warnings []string
	}
	out, msg, code := b.try(0, "tenant", "set", "a", "--series-retention", list, "--dry-run", "-o", "json")
	require.Zero(b.t, code, msg)
	require.NoError(b.t, json.Unmarshal([]byte(out), &got))
	return got.Effect.Rules, msg + strings.Join(got.Warnings, "\n")
}

func TestTheDryRunOfAListNamesTheLargestMetricsOfEachEntry(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		start := time.Now().Truncate(2 * time.Hour).Add(-2 * time.Hour)
		var samples []sample
		for at := start; at.Before(start.Add(2 * time.Hour)); at = at.Add(5 * time.Minute) {
			for i := 1; i <= 7; i++ {
				samples = append(samples, batch(fmt.Sprint("raw", i), 4*i, at.UnixMilli())...)
			}
			for _, env := range []string{"dev", "prod"} {
				samples = append(samples, sample{labels.FromStrings("__name__", "job:both", "env", env), at.UnixMilli(), 1})
			}
		}
		b.write(0, "a", samples...)
		b.write(0, "a", batch("raw1", 4, time.Now().UnixMilli())...)
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"job:ended"}, 60))
		time.Sleep(time.Second)
		const list = `[{match: '{env="dev"}', keep: 7d}, {match: '{__name__=~".+:.+"}', keep: 5y}, {keep: 30d}]`
		entries, _ := b.previewList(list)
		report, byName := b.metricReport(0, "a")
		var total int64
		for _, m := range report.Metrics {
			total += m.BytesPerDay
		}
		dev, recorded, raw := entries[0], entries[1], entries[2]
		require.Equal(t, []int64{1, 2, 7}, []int64{dev.Metrics, recorded.Metrics, raw.Metrics})
		require.InDelta(t, total, dev.BytesPerDay+recorded.BytesPerDay+raw.BytesPerDay, 10)
		require.InDelta(t, byName["job:both"].BytesPerDay/2, dev.BytesPerDay, 2)
		require.Equal(t, "[{job:both 1 "+fmt.Sprint(dev.BytesPerDay)+"} {job:ended 1 0}]", fmt.Sprint(recorded.Largest))
		require.Len(t, raw.Largest, 5)
		require.Equal(t, fmt.Sprintf("{raw7 28 %d}", byName["raw7"].BytesPerDay), fmt.Sprint(raw.Largest[0]))

		file := b.save("tenants.yml", "- id: a\n  series_retention: "+list)
		require.Regexp(t, `(?s)\n2 +30d +\S+ KiB +112 +all 7 metrics\n +\S+ KiB +28 +raw7\n`, b.cli(0, "tenant", "apply", "-f", file, "--dry-run"))
		b.stop(2)
		entries, msg := b.previewList(list)
		require.Contains(t, msg, "n3 did not report")
		require.Equal(t, "raw7", entries[2].Largest[0].Name)
	})
}

func TestRecordingRulesThatFallToTheCatchAllAreNamed(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		apply := func(records ...string) string {
			text := "groups:\n- name: g\n  rules:\n"
			for _, r := range records {
				text += fmt.Sprintf("  - {record: %q, expr: sum(up)}\n", r)
			}
			return b.warnings("rules", "apply", "-t", "a", b.save("r.yml", text))
		}
		usual := []string{"count:up0", ":node_memory_MemAvailable_bytes:sum", "node_namespace_pod:kube_pod_info:"}
		require.Empty(t, apply(append(usual, "sloth_slo_info", "shop_availability")...))
		entries, msg := b.previewList(keptList)
		require.Equal(t, []string{"shop_availability", "sloth_slo_info"}, entries[1].RecordingRules)
		require.Contains(t, msg, `series_retention[1] keeps the results of these recording rules for only 20d, while other series stay for 5y: "shop_availability", "sloth_slo_info"`)
		_, msg = b.previewList(`[{match: '{env="dev"}', keep: 7d}, {keep: 90d}]`)
		require.NotContains(t, msg, "recording rules")
		entries, _ = b.previewList(b.save("keep.yml", matchIn(t, readDoc(t, keepYearsPage), "(?s)# keep.yml\n(.*?)```")))
		require.Equal(t, []string{"shop_availability"}, entries[1].RecordingRules)

		b.cli(0, "tenant", "set", "a", "--series-retention", keptList)
		require.Contains(t, apply(append(usual, "pyrra_window")...), `while other series stay for 5y: "pyrra_window";`)
		snapshot := b.backup()
		require.Empty(t, apply(usual...))
		_, msg, _ = b.try(0, "snapshot", "restore", snapshot, "--dry-run")
		require.Contains(t, msg, `"pyrra_window"`)
	})
}

func TestChangesOfLabelsThatMoveSeriesToAShorterEntryWarn(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		const moves = `may change the label "team", and move series from series_retention[0] (5y) to series_retention[1] (30d)`
		b.cli(0, "settings", "set", "split_tenant_label=team")
		b.cli(0, "tenant", "set", "a", "--series-retention", `[{match: '{team="a"}', keep: 5y}, {keep: 30d}]`)
		snapshot := b.backup()
		require.NotContains(t, b.warnings("settings", "set", "keep_split_label=true"), "series_retention")
		require.Contains(t, b.warnings("settings", "set", "keep_split_label=false", "--dry-run"), "tenant a: this change of keep_split_label "+moves)
		_, msg, _ := b.try(0, "snapshot", "restore", snapshot, "--dry-run")
		require.Contains(t, msg, moves)

		drop := b.save("drop.yml", "[{action: labeldrop, regex: team}]")
		require.Contains(t, b.warnings("tenant", "set", "a", "--relabel", drop, "--dry-run"), "relabel "+moves)
		require.Contains(t, b.warnings("settings", "set", `tenant_defaults.relabel=[{"action": "labeldrop", "regex": "team"}]`, "--dry-run"), "relabel "+moves)
		require.Contains(t, b.warnings("settings", "set", "ignored_external_labels=team", "--dry-run"), "ignored_external_labels "+moves)
		harmless := b.save("harmless.yml", "[{action: labeldrop, regex: pod}, {action: drop, source_labels: [__name__], regex: go_.*}]")
		require.Empty(t, b.warnings("tenant", "set", "a", "--relabel", harmless))
		require.Empty(t, b.warnings("settings", "set", "deletion_delay=2d"))
	})
}

func TestThePrintedUndoCommandWorksAfterTheRetentionWasLowered(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"slo"}, 100))
		b.cli(0, "settings", "set", "deletion_delay=1m")
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "5y", "--series-retention", `[{match: '{__name__=~"slo|<\\d&ü",site!="x"}', keep: 5y}, {keep: 30d}]`)
		b.await("the list is in force", func() bool { return !strings.Contains(b.alarms(0), shortenedText) })
		b.cli(0, "settings", "set", "deletion_delay=1d", "ignored_external_labels=site")
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "2y")
		msg := b.warnings("tenant", "set", "a", "--series-retention", "[{match: sol, keep: 2y}, {keep: 30d}]")
		b.await("the samples are hidden", func() bool { return b.samplesOf(0, "slo") == 0 })
		_, refusal, _ := b.try(0, "tenant", "set", "a", "--series-retention", "[{match: other, keep: 5y}, {keep: 30d}]")
		require.Contains(t, refusal, "raise bucket_retention")
		b.cli(0, shellWords(matchIn(t, msg, "`muster (tenant set a [^`]*)"))...)
		require.Equal(t, 1, b.samplesOf(0, "slo"))
		require.NotContains(t, b.alarms(0), shortenedText)
	})
}

func TestRecordedSeriesThatFlickerGetAWarning(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		const record = "rules: [{record: 'job:up', expr: sum(up)}]"
		for group, want := range map[string]string{
			"interval: 5m, " + record:                    `"r/g" (5m + 30s)`,
			"query_offset: 4m30s, " + record:             `"r/g" (1m + 4m30s)`,
			"evaluation_delay: 10m, " + record:           `"r/g" (1m + 10m)`,
			"interval: 3m, " + record:                    "",
			"interval: 4m30s, " + record:                 "",
			"interval: 1h, rules: []":                    "",
			"interval: 1h, rules: [{alert: A, expr: x}]": "",
		} {
			msg := b.warnings("rules", "apply", "-t", "a", "--dry-run", "r="+b.save("r.yml", "groups: [{name: g, "+group+"}]"))
			require.Contains(t, msg, want, group)
			require.Equal(t, want != "", strings.Contains(msg, "lookback"), group)
		}
		guide := matchIn(t, readDoc(t, keepYearsPage), "(?s)# aggregates.yml\n(.*?)```")
		require.Empty(t, b.warnings("rules", "apply", "-t", "a", b.save("guide.yml", guide)))
	})
}
