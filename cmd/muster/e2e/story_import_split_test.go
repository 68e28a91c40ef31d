package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

func (b undoBed) refusedImport(code int, args ...string) string {
	b.t.Helper()
	before := len(bucketMetas(b.t, b.bucket))
	_, msg, got := b.try(0, append([]string{"bucket", "import", "-t", "a"}, args...)...)
	require.Equal(b.t, code, got, msg)
	require.Len(b.t, bucketMetas(b.t, b.bucket), before)
	return msg
}

func TestAnImportSelectsSeries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		dir := blockToImport(t, t.TempDir(), 5, 721*time.Hour, layout.Thanos{})
		for _, mistyped := range []string{"", "{}", "i=0000", `{i="0000"`, `old,{i="0000"}`, "old[5m]", `{i=~"("}`} {
			require.Contains(t, b.refusedImport(exitUsage, "--match", mistyped, dir), "--match")
		}
		require.Contains(t, b.refusedImport(exitFailed, "--match", "odl", dir), "no series")
		require.Contains(t, b.refusedImport(exitUsage, "--split", dir), "split_tenant_label")

		b.cli(0, "series", "delete", "-t", "a", `old{i="0004"}`)
		out := b.bring("--match", `{i=~"0{1,4}", job!="a,b"}`, "--match", `old{i="0001"}`, "--match", "odl", dir)
		require.Contains(t, out, "`odl` matches no series")
		require.Equal(t, 1, strings.Count(out, "warning"), out)
		b.requireSamples(2000)
		require.Contains(t, b.bring("--match", `{i=~"000[01]"}`, dir), "0 new, 1 already")
		require.Contains(t, b.bring("--match", `{i=~"000[124]"}`, dir), "hides samples")
		b.requireSamples(3000)
	})
}

func TestASplitImportContinuesTheSeriesOfWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		b.cli(0, "settings", "set", "split_tenant_label=i")
		dir := t.TempDir()
		blockToImport(t, dir, 3, 721*time.Hour, layout.Thanos{})
		b.cli(0, "tenant", "create", "0000")
		require.Contains(t, b.bring("--dry-run", dir), `other tenants, such as "0000", "0001", "0002"`)
		require.Contains(t, b.bring("--dry-run", "-t", "0000", "--match", `{i="0000"}`, dir), "would keep the label i")
		require.Contains(t, b.refusedImport(exitFailed, "--split", dir), `do not exist ("0001", "0002")`)
		require.NotContains(t, b.bring("--split", "--match", `{i="0000"}`, dir), "warning")

		b.cli(0, "tenant", "create", "0001")
		b.cli(0, "tenant", "create", "0002", "--bucket-retention", "20d")
		b.write(0, "a", sample{labels.FromStrings("__name__", "old", "i", "0001"), time.Now().UnixMilli(), 1})
		require.Contains(t, b.bring("--split", "--dry-run", "-o", "json", dir), `"imported_samples": 1000`)
		out := b.bring("--split", dir)
		require.Contains(t, out, "tenant 0000 (blocks: 0 new, 1 already")
		require.Contains(t, out, "tenant 0001 (blocks: 1 new")
		require.Contains(t, out, "tenant 0002 (blocks: 0 new, 0 already imported, 1 skipped")
		requireCount := func(tenant string, want float64) {
			require.Equal(t, map[string]float64{"{}": want}, b.query(0, "-t", tenant, "max by (i) (count_over_time(old[1y]))"))
		}
		requireCount("0001", 1001)
		b.cli(0, "bucket", "undo-import", "-t", "0001", fmt.Sprint(b.lastImport().Number))
		requireCount("0000", 1000)
		requireCount("0001", 1)
		b.bring("--split", dir)
		requireCount("0001", 1001)

		b.cli(0, "settings", "set", "split_tenant_label=team")
		require.Contains(t, b.bring("--dry-run", "--label", "team=b", dir), `other tenants, such as "b"`)
		require.Contains(t, b.refusedImport(exitFailed, "--split", "--label", "team=b/c", dir), `invalid tenant IDs ("b/c")`)
		require.NotContains(t, b.bring("--split", dir), "warning")
		b.requireSamples(3000)
	})
}

func TestAKeptSplitLabelContinuesTheSeriesOfWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		require.NotContains(t, b.messagesOf(0, "settings", "set", "split_tenant_label=i", "keep_split_label=true"), "anew")
		dir := blockToImport(t, t.TempDir(), 2, 721*time.Hour, layout.Thanos{})
		b.cli(0, "tenant", "create", "0000")
		b.cli(0, "tenant", "create", "0001")
		write := func() {
			time.Sleep(time.Second)
			b.write(0, "a", sample{labels.FromStrings("__name__", "old", "i", "0001"), time.Now().UnixMilli(), 1})
		}
		write()
		require.NotContains(t, b.bring("--dry-run", "-t", "0000", "--match", `{i="0000"}`, dir), "would keep the label")
		require.NotContains(t, b.bring("--split", dir), "warning")
		require.Equal(t, map[string]float64{`{i="0001"}`: 1001}, b.query(0, "-t", "0001", "count_over_time(old[1y])"))
		require.Contains(t, b.cli(0, "tenant", "relabel", "0001", `old{i="0001",z="1"}`), `old{i="0001", z="1"}`)

		backup := b.dir + "/b.snapshot"
		b.cli(0, "snapshot", "save", backup)
		require.Contains(t, b.messagesOf(0, "settings", "set", "keep_split_label=false"), "lose the label i and begin anew")
		write()
		require.Equal(t, map[string]float64{`{i="0001"}`: 1001, "{}": 1}, b.query(0, "-t", "0001", "count_over_time(old[1y])"))
		require.Contains(t, b.messagesOf(0, "snapshot", "restore", backup), "gain the label i and begin anew")
		write()
		require.Equal(t, map[string]float64{`{i="0001"}`: 1002, "{}": 1}, b.query(0, "-t", "0001", "count_over_time(old[1y])"))
	})
}
