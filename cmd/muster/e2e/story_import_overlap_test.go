package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/layout"
)

// scrapedBlock writes a block with a sample per second for two instances, and returns its directory.
func scrapedBlock(t *testing.T, metric string, start, n int64, value float64) string {
	chunk := chunkenc.NewXORChunk()
	app, err := chunk.Appender()
	require.NoError(t, err)
	for i := range n {
		app.Append(0, start+i*1000, value)
	}
	var series []storage.Series
	for _, instance := range []string{"a.example", "b|c"} {
		series = append(series, &storage.SeriesEntry{Lset: labels.FromStrings("__name__", metric, "instance", instance), SampleIteratorFn: chunk.Iterator})
	}
	dir, err := promtsdb.CreateBlock(series, t.TempDir(), 0, promslog.NewNopLogger())
	require.NoError(t, err)
	return dir
}

// overlapBed is a node whose tenant has the series of scrapedBlock with cluster="eu", from second 50 to 69 after start.
type overlapBed struct {
	*bed
	start int64
}

func newOverlapBed(t *testing.T, tenantFlags ...string) overlapBed {
	bucket := t.TempDir()
	b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	})
	b.cli(0, "settings", "set", "history=read")
	b.cli(0, append([]string{"tenant", "create", "a"}, tenantFlags...)...)
	start := time.Now().Add(-2 * time.Minute).UnixMilli()
	for i := range int64(20) {
		for _, instance := range []string{"a.example", "b|c"} {
			b.write(0, "a", sample{labels.FromStrings("__name__", "m", "cluster", "eu", "instance", instance), start + (50+i)*1000, 1})
		}
	}
	return overlapBed{b, start}
}

func (b overlapBed) imports(flags string, args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(0, append(strings.Fields("bucket import -t a "+flags), args...)...)
	require.Zero(b.t, code, msg)
	return out + msg
}

func (b overlapBed) sumOf(metric string) (sum int) {
	for _, v := range b.query(0, "-t", "a", "sum_over_time("+metric+"[1h])") {
		sum += int(v)
	}
	return sum
}

func TestAnImportIsComparedWithTheTenant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newOverlapBed(t, "--ha=false")
		same, shifted, other := scrapedBlock(t, "m", b.start, 60, 1), scrapedBlock(t, "m", b.start+300, 60, 1), scrapedBlock(t, "m", b.start, 60, 2)
		require.Regexp(t, "2 series would be doubled .* import with --label cluster=eu\n", b.imports("--dry-run", same))
		require.Contains(t, b.imports("--dry-run --label cluster=eu,site=x", same), "import with --label site=\n")
		require.Contains(t, b.imports("--dry-run --label cluster=eu -o json", other), `"kind": "conflict"`)
		require.NotContains(t, b.imports("--dry-run --label cluster=eu", same), "warning")
		require.NotContains(t, b.imports("--dry-run --label cluster=us", shifted), "warning")

		advice := regexp.MustCompile(`2 series would be interleaved .*(--end \S+Z)`).FindStringSubmatch(b.imports("--dry-run --label cluster=eu", shifted))
		require.NotNil(t, advice)
		require.NotContains(t, b.imports("--label cluster=eu "+advice[1], shifted), "warning")
		require.Contains(t, b.imports("--label cluster=eu "+advice[1], shifted), "0 new, 1 already imported")
		require.Equal(t, 2*70, b.sumOf("m"))

		b.cli(0, "settings", "set", "history=off")
		require.Contains(t, b.imports("--dry-run --label cluster=eu", same), "were not compared")
	})
}

func TestTwoImportsOfAPairGiveOneServersSamples(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const flags = "--label cluster=eu --label __replica__="
		b := newOverlapBed(t, "--ha")
		first, second := scrapedBlock(t, "m", b.start+10_300, 45, 100), scrapedBlock(t, "m", b.start, 60, 10_000)
		require.Contains(t, b.imports("--dry-run --label cluster=eu", first), "import with --label __replica__=")
		out := b.imports(flags, first) + b.imports(flags, second) + b.imports(flags, first) + b.imports(flags, second)
		require.Regexp(t, "(?s)left out 10 samples.*left out 100 samples", out)
		require.NotContains(t, out, "warning")
		require.Equal(t, 2*(10*10_000+40*100+20), b.sumOf("m"))

		b.cli(0, "bucket", "undo-import", "-t", "a", regexp.MustCompile(`undo-import --tenant a (\d+)`).FindStringSubmatch(out)[1])
		b.imports(flags, second)
		require.Equal(t, 2*(50*10_000+20), b.sumOf("m"))

		for _, start := range []int64{b.start, b.start + 30_000} {
			require.NotContains(t, b.imports(flags, scrapedBlock(t, "backfill", start, 30, 1)), "left out")
		}
		require.Equal(t, 2*60, b.sumOf("backfill"))
	})
}

func TestOrdinaryBlocksImport(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, dir := newOverlapBed(t), t.TempDir()
		blockToImport(t, dir, 1, -48*time.Hour, layout.Thanos{})
		require.Regexp(t, "(?s)imported 0 samples.*it starts in the future", b.imports("", dir))
		require.Contains(t, b.imports("--dry-run --end 2200-01-01", dir), "imported 1000 samples")
		require.Contains(t, b.imports("--dry-run", blockToImport(t, t.TempDir(), 1, -2*time.Hour, layout.Thanos{})), "imported 1000 samples")
		require.Contains(t, b.imports("--dry-run", scrapedBlock(t, "m", time.Now().Truncate(24*time.Hour).Add(48*time.Hour-time.Minute).UnixMilli(), 600, 1)), "skipping the part")

		for _, ingester := range []string{"1", "2"} {
			blockToImport(t, dir, 1, time.Minute, layout.Thanos{Labels: map[string]string{"__org_id__": "x", "__ingester_id__": ingester, "ring": ingester}})
		}
		b.cli(0, "settings", "set", "ignored_external_labels=ring,a")
		require.NotContains(t, b.imports("--dry-run", dir), "several tenants")
		blockToImport(t, dir, 1, time.Hour, layout.Thanos{Labels: map[string]string{"__org_id__": "y"}})
		require.Contains(t, b.imports("--dry-run", dir), "several tenants")
		b.imports("--source-tenant x --label", `a=1, site="Austin, TX,c=3",b="2"`, dir)
		require.Len(t, b.query(0, "-t", "a", "old"), 1)
		require.Len(t, b.query(0, "-t", "a", `old{a="1", b="2", site="Austin, TX,c=3", __org_id__=""}`), 1)
	})
}
