package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

func TestAnImportFailsWhileTheNodesHaveDifferentBuckets(t *testing.T) {
	withHistory(t, 2, func(t *testing.T, b *historyBed) {
		own := t.TempDir()
		restartWith := func(bucket string) {
			b.stop(1)
			b.nodes[1].cfg.Bucket = bucketConfig(bucket)
			b.start(1)
			time.Sleep(30 * time.Second)
		}
		restartWith(own)
		block := blockToImport(t, t.TempDir(), 2, 72*time.Hour, layout.Thanos{})
		for i := range b.nodes {
			_, msg, code := b.try(i, "bucket", "import", "-t", "a", "--no-wait", block)
			require.Equal(t, 4, code, msg)
			require.Contains(t, msg, "use different buckets")
		}
		require.Empty(t, bucketMetas(t, own))
		require.Empty(t, bucketMetas(t, b.bucket))

		restartWith(b.bucket)
		b.cli(1, "bucket", "import", "-t", "a", block)
		require.Equal(t, "2000 complete", b.result(0))
		require.Equal(t, "2000 complete", b.result(1))
	})
}

func TestAChangedMetaGivesNoBlockToAnotherTenant(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "tenant", "create", "c")
		file := filepath.Join(b.importOld(72*time.Hour), "meta.json")
		original := readText(t, file)
		b.stop(0)
		require.NoError(t, os.WriteFile(file, []byte(strings.Replace(original, `"tenant_id": "a"`, `"tenant_id": "c"`, 1)), 0o600))
		require.NoError(t, os.Chtimes(file, time.Now(), time.Now()))
		b.start(0)
		b.awaitListing()
		require.Empty(t, b.query(0, "-t", "c", "count_over_time(old[1y])"))
		require.NotEqual(t, "0 complete", b.result(0))
		b.await("the status names the damage", func() bool { return strings.Contains(b.alarms(0), "meta.json") })

		require.NoError(t, os.WriteFile(file, []byte(original), 0o600))
		b.await("the alarm ends", func() bool { return !strings.Contains(b.alarms(0), "meta.json") })
		require.Equal(t, "2000 complete", b.result(0))
	})
}

func TestOnlyTheExportThatFindsALossFails(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(72 * time.Hour)
		dir := t.TempDir()
		b.cli(0, "tenant", "export", "a", dir)
		b.cli(0, "series", "delete", "--tenant", "a", "--now", "old")
		blocks, _ := filepath.Glob(filepath.Join(dir, "0*"))
		require.NoError(t, os.RemoveAll(blocks[0]))
		b.write(0, "a", batch("new", 3, time.Now().UnixMilli())...)

		out, msg, code := b.try(0, "tenant", "export", "a", dir)
		require.Equal(t, 1, code, msg)
		require.Contains(t, out, "exported 3 samples")
		require.Contains(t, msg, "has lost 1 block")
		require.Contains(t, b.messagesOf(0, "tenant", "export", "a", dir), "warning: lost: block "+filepath.Base(blocks[0]))
	})
}
