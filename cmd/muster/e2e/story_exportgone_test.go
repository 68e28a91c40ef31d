package e2e

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestAnExportFailsIfItsTenantIsDeletedMeanwhile(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importWith(nil, blocksOfAges(t, []string{"m"}, 3, 20, 400))
		dir := t.TempDir()
		hook := &progressHook{prefix: "exported up to day", call: func() { b.cli(0, "tenant", "delete", "a") }}
		code := cli.Run(t.Context(), []string{"muster", "tenant", "export", "a", dir, "--data-dir", b.nodes[0].cfg.DataDir}, io.Discard, hook)
		require.NotZero(t, code, "the directory has %d of 3 samples", len(samplesInBlocks(t, dir)))
	})
}

func TestAnExportHasImportedSeriesWithoutAName(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		id := ulid.Make()
		old := filepath.Join(t.TempDir(), id.String())
		_, err := blockdir.Write(old, id, func(dir string) (promtsdb.BlockMeta, error) {
			w, err := blockdir.NewWriter(dir, 1<<20)
			require.NoError(t, err)
			defer w.Close()
			s := apitest.FloatSeries(labels.FromStrings("site", "east"), func(int64) float64 { return 1 }, hourTwoMonthsAgo().UnixMilli())
			require.NoError(t, w.Add(s.Labels, []chunks.Meta{s.Chunk}))
			return w.Finish(t.Context())
		})
		require.NoError(t, err)
		b.importWith(nil, old)
		selected, whole := t.TempDir(), t.TempDir()
		b.exportA(0, selected, "--match", `{site="east"}`)
		b.exportA(0, whole)
		require.Equal(t, samplesInBlocks(t, selected), samplesInBlocks(t, whole))
	})
}

func TestAnExportFailsIfItsTenantIsReplacedMeanwhile(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importWith(nil, blocksOfAges(t, []string{"m"}, 3, 400))
		hook := &progressHook{prefix: "exported up to day", call: func() {
			b.cli(0, "tenant", "delete", "a", "--now")
			b.cli(0, "tenant", "create", "a")
		}}
		require.NotZero(t, cli.Run(t.Context(), []string{"muster", "tenant", "export", "a", t.TempDir(), "--data-dir", b.nodes[0].cfg.DataDir}, io.Discard, hook))
	})
}

func TestAnImportWarnsOfAnIncompleteExport(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importWith(nil, blocksOfAges(t, []string{"m"}, 3, 400))
		b.cli(0, "tenant", "create", "copy")
		dir := t.TempDir()
		restore := func() string { return b.messagesOf(0, "bucket", "import", "-t", "copy", "--dry-run", dir) }
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		hook := &progressHook{prefix: "exported", call: cancel}
		require.NotZero(t, cli.Run(ctx, []string{"muster", "tenant", "export", "a", dir, "--data-dir", b.nodes[0].cfg.DataDir}, io.Discard, hook))
		require.Contains(t, restore(), "is an incomplete export: its last run has not finished")
		b.exportA(0, dir)
		require.NotContains(t, restore(), "warning")
		blocks, _ := filepath.Glob(filepath.Join(dir, "0*"))
		require.NoError(t, os.RemoveAll(blocks[0]))
		require.Contains(t, restore(), "is an incomplete export: it has lost 1 block")
		b.exportA(0, dir)
		require.NotContains(t, restore(), "warning")
	})
}
