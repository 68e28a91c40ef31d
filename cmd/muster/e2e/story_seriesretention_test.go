package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

const (
	oneDay        = 24 * time.Hour
	keptList      = `[{match: '{__name__=~".+:.+"}', keep: 5y}, {keep: 20d}]`
	shortenedText = "series_retention shortens the life of some series"
)

// blocksOfAges writes a block for each age in days, with one sample of each metric, and returns their directory.
func blocksOfAges(t *testing.T, metrics []string, days ...int) string {
	dir := t.TempDir()
	for _, n := range days {
		block := apitest.Block{ID: ulid.Make()}
		for _, name := range metrics {
			at := time.Now().Add(-time.Duration(n) * oneDay).UnixMilli()
			block.Series = append(block.Series, apitest.FloatSeries(labels.FromStrings("__name__", name), func(int64) float64 { return 1 }, at))
		}
		require.NoError(t, block.Write(dir))
	}
	return dir
}

// samplesOf returns the number of a metric's samples in a complete result of tenant a.
func (b *bed) samplesOf(i int, metric string) (n int) {
	b.t.Helper()
	for _, count := range b.query(i, "-t", "a", "sum(count_over_time("+metric+"[1y]))") {
		n += int(count)
	}
	return n
}

func (b *bed) steps() []admin.SeriesDeletion {
	var list struct{ Deletions []admin.SeriesDeletion }
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "series", "deletions", "-o", "json")), &list))
	return list.Deletions
}

// stepsAreErased reports whether there is a step with the keep, and all steps are erased.
func (b *bed) stepsAreErased(keep string) bool {
	steps := b.steps()
	return slices.ContainsFunc(steps, func(d admin.SeriesDeletion) bool { return string(*d.SeriesRetention) == keep }) &&
		!slices.ContainsFunc(steps, func(d admin.SeriesDeletion) bool { return d.State != admin.DeletionErased })
}

// downloadLog records the blocks whose index is downloaded as a whole.
type downloadLog struct {
	objstore.Bucket
	blocks *sync.Map
}

func (l downloadLog) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if path.Base(name) == "index" {
		l.blocks.Store(path.Dir(name), true)
	}
	return l.Bucket.Get(ctx, name)
}

func TestAMistakenListIsRefusedOrCanBeCorrected(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"job:kept", "raw"}, 1, 60))
		before := b.cli(0, "tenant", "show", "a")
		require.NotContains(t, before, "series_retention")
		for list, message := range map[string]string{
			`[{keep: 9d}, {match: up, keep: 3d}]`:              "series_retention[1] never applies",
			`[{match: up, keep: 9d}, {match: 'a{', keep: 3d}]`: "series_retention[1].match: invalid selector",
			`[{match: '', keep: 9d}]`:                          "series_retention[0].match: the selector is empty",
			`[{match: , keep: 9d}]`:                            "series_retention[0].match: the selector is empty",
			`[{match: {env="dev"}, keep: 9d}]`:                 "series_retention[0].match: want one selector in quotes",
			`[{mach: up, keep: 9d}]`:                           "series_retention[0].mach: unknown field",
			`[{match: up}]`:                                    "series_retention[0] has no keep",
			`[{keep: soon}]`:                                   "series_retention[0].keep: invalid duration",
			`[{keep: 6m}]`:                                     "series_retention[0].keep must be between 2d and 100y",
			`[{keep: 3y}]`:                                     "raise bucket_retention",
			`[{match: '{tenant_id="a"}', keep: 9d}]`:           "series_retention[0].match uses the label tenant_id",
		} {
			_, msg, code := b.try(0, "tenant", "set", "a", "--bucket-retention", "2y", "--series-retention", list)
			require.Equal(t, exitUsage, code, list)
			require.Contains(t, msg, message)
		}
		require.Equal(t, before, b.cli(0, "tenant", "show", "a"))

		b.cli(0, "rules", "apply", "-t", "a", b.save("slo.yml", "groups: [{name: g, rules: [{record: 'job:slo', expr: 'sum(increase(raw[30d]))'}]}]"))
		typo := strings.Replace(keptList, ".+:.+", ".+;.+", 1)
		out, msg, _ := b.try(0, "tenant", "set", "a", "--series-retention", typo, "--dry-run")
		require.Regexp(t, `(?s)\n0 +5y +\S+ +0 .*\n1 +20d +\S+ +\d+ +all other series`, out)
		for _, text := range []string{"series_retention[0] applies to no series", shortenedText, `read further back`, `"job:slo"`} {
			require.Contains(t, msg, text)
		}
		require.Empty(t, b.steps())

		b.cli(0, "tenant", "set", "a", "--series-retention", typo, "--now")
		snapshot := b.backup()
		b.await("the old samples are hidden", func() bool { return b.samplesOf(0, "job:kept") == 1 })
		require.Contains(t, b.alarms(0), shortenedText)
		require.InDelta(t, 1, b.scrape(t, 0)["muster_series_retention_shortened_tenants{}"], 0)
		file := b.save("tenants.yml", "- id: a\n  series_retention: "+keptList)
		b.cli(0, "tenant", "apply", "-f", file)
		require.Contains(t, b.cli(0, "tenant", "apply", "-f", file), "1 unchanged")
		require.Equal(t, 2, b.samplesOf(0, "job:kept"))
		b.cli(0, "tenant", "set", "a", "--series-retention", "default")
		require.Equal(t, 2, b.samplesOf(0, "raw"))
		require.NotContains(t, b.alarms(0), shortenedText)

		_, msg, _ = b.try(0, "snapshot", "restore", snapshot)
		require.Contains(t, msg, shortenedText)
		require.Contains(t, b.alarms(0), shortenedText)
	})
}

func TestExpiredSeriesLeaveTheBucketAndDoneBlocksAreNotDownloadedAgain(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		var downloads sync.Map
		restart := func() {
			for i, n := range b.nodes {
				b.stop(i)
				n.cfg.WrapBucket = func(to objstore.Bucket) objstore.Bucket { return downloadLog{to, &downloads} }
				b.start(i)
				b.settle()
			}
		}
		b.cli(0, "settings", "set", "deletion_delay=2m")
		source := blocksOfAges(t, []string{"job:kept", "raw"}, 1, 15, 50, 70)
		b.cli(0, "bucket", "import", "-t", "a", source)
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"job:kept"}, 90))
		b.cli(0, "tenant", "set", "a", "--series-retention", keptList)
		b.await("the steps are erased", func() bool { return b.stepsAreErased("20d") })
		require.Equal(t, 7, b.liveSamples())
		require.Empty(t, b.alarms(0))
		require.Contains(t, b.cli(0, "bucket", "import", "-t", "a", source), "0 new, 4 already imported")

		// The marks of an expiry are withdrawn if the replacement is lost.
		for _, dir := range b.blocksWith("meta.json") {
			if meta, _ := os.ReadFile(dir + "/meta.json"); strings.Contains(string(meta), `"compactor"`) {
				require.NoError(t, os.RemoveAll(dir))
			}
		}
		b.awaitListing()
		b.await("the originals are rewritten again", func() bool { return b.liveSamples() == 7 && b.alarms(0) == "" && b.stepsAreErased("20d") })
		require.Equal(t, []int{5, 2}, []int{b.samplesOf(1, "job:kept"), b.samplesOf(2, "raw")})

		restart()
		b.cli(0, "tenant", "set", "a", "--series-retention", strings.Replace(keptList, "20d", "10d", 1))
		b.await("the next step is erased", func() bool { return b.stepsAreErased("10d") })
		require.Equal(t, 6, b.liveSamples())
		require.Len(t, b.steps(), 2, "the new step replaces the former")
		for _, m := range bucketMetas(t, b.bucket) {
			_, downloaded := downloads.Load(m.ULID.String())
			age := time.Since(time.UnixMilli(m.MinTime))
			require.False(t, downloaded && (age > 16*oneDay || age < 2*oneDay), "the block of age %v was downloaded", age)
		}
		require.Equal(t, []int{5, 1}, []int{b.samplesOf(0, "job:kept"), b.samplesOf(1, "raw")})

		b.cli(0, "tenant", "set", "a", "--series-retention", "default")
		_, msg, code := b.try(0, "bucket", "import", "-t", "a", source)
		require.Equal(t, exitConflict, code, msg)
		b.cli(0, shellWords(matchIn(t, msg, "`muster (series forget --tenant a \\d+)"))...)
		b.cli(0, "bucket", "import", "-t", "a", source)
		require.Equal(t, 4, b.samplesOf(2, "raw"))
	})
}

func TestWithoutABucketExpiredSeriesLeaveTheNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := &historyBed{bed: slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.Timing.Report = time.Second })}
		b.cli(0, "settings", "set", "deletion_delay=1m")
		b.cli(0, "tenant", "create", "a", "--retention", "30d", "--out-of-order-window", "20d")
		_, msg, _ := b.try(0, "tenant", "set", "a", "--series-retention", keptList)
		require.Contains(t, msg, "raise retention")
		for _, name := range []string{"job:kept", "raw"} {
			b.write(0, "a", batch(name, 10, time.Now().Add(-10*oneDay).UnixMilli())...)
			b.write(0, "a", batch(name, 10, time.Now().UnixMilli())...)
		}
		time.Sleep(time.Second)
		for i, n := range b.nodes {
			require.NoError(t, n.node.TSDB.Cut(t.Context(), b.keyOf(i, "a")))
		}
		b.stop(2)
		b.cli(0, "tenant", "set", "a", "--series-retention", "[{match: raw, keep: 2d}]")
		time.Sleep(2 * time.Minute)
		b.start(2)
		b.await("the step is erased", func() bool { return b.stepsAreErased("2d") })
		b.cli(0, "tenant", "set", "a", "--series-retention", "default")
		b.cli(0, "series", "forget", "-t", "a", fmt.Sprint(b.steps()[0].ID))
		require.Equal(t, []int{20, 10}, []int{b.samplesOf(2, "job:kept"), b.samplesOf(2, "raw")})
		b.cli(0, "cluster", "verify", "--compare", "15d")
	})
}
