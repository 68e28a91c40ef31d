package e2e

import (
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// blockToImport writes a block with 1000 samples, or 8 KiB, in each series, and returns its directory.
func blockToImport(t *testing.T, parent string, series int, age time.Duration, thanos layout.Thanos) string {
	id, chunk, start := ulid.Make(), chunkenc.NewXORChunk(), time.Now().Add(-age).UnixMilli()
	app, err := chunk.Appender()
	require.NoError(t, err)
	for i := range int64(1000) {
		app.Append(0, start+i, math.Sin(float64(i)))
	}
	dir := filepath.Join(parent, id.String())
	require.NoError(t, os.Mkdir(dir, 0o700))
	w, err := blockdir.NewWriter(dir, 1<<20)
	require.NoError(t, err)
	defer w.Close()
	for i := range series {
		require.NoError(t, w.Add(labels.FromStrings("__name__", "old", "i", fmt.Sprintf("%04d", i)), []chunks.Meta{{Chunk: chunk, MinTime: start, MaxTime: start + 999}}))
	}
	meta, err := w.Finish(t.Context())
	require.NoError(t, err)
	meta.ULID, meta.Version = id, 1
	require.NoError(t, durable.WriteJSON(filepath.Join(dir, "meta.json"), layout.Meta{BlockMeta: meta, Thanos: thanos}))
	return dir
}

func TestBucketImportSelectsVerifiesAndWaits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket, dir, g := t.TempDir(), t.TempDir(), apitest.NewGateway(t)
		b := slottedBed(t, 2, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.StoreGateway.Shards = [][]string{{g.Address}}
		})
		b.cli(0, "tenant", "create", "a", "--bucket-retention", "1y")
		run := func(node int, flags string, code, inBucket int, texts ...string) {
			t.Helper()
			out, msg, got := b.try(node, append(strings.Fields("bucket import -t a "+flags), dir)...)
			require.Equal(t, code, got, msg)
			for _, text := range texts {
				require.Contains(t, out+msg, text)
			}
			blocks, _ := filepath.Glob(filepath.Join(bucket, "*", "index"))
			require.Len(t, blocks, inBucket)
		}
		run(0, "", exitFailed, 0, "has no blocks")

		x := layout.Thanos{Labels: map[string]string{"tenant_id": "x", "receive_replica": "r", "site": "fra"}}
		blockToImport(t, dir, 600, time.Hour, x) // exceeds the limit on other request bodies
		last := blockToImport(t, dir, 1, time.Hour, x)
		blockToImport(t, dir, 1, 400*24*time.Hour, x)
		blockToImport(t, dir, 1, time.Hour, layout.Thanos{Labels: x.Labels, Downsample: layout.Downsample{Resolution: 300_000}})
		require.NoError(t, os.WriteFile(filepath.Join(blockToImport(t, dir, 1, time.Hour, x), "deletion-mark.json"), nil, 0o600))
		require.NoError(t, os.Mkdir(last+".tmp-for-creation", 0o700))
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "wal", "checkpoint.1"), 0o700))
		for _, name := range []string{"index", "chunks/000001"} {
			file := filepath.Join(last, name)
			data := []byte(readText(t, file))
			data[20] ^= 1
			require.NoError(t, os.WriteFile(file, data, 0o600))
			run(0, "", exitFailed, 0, last+" is damaged")
			data[20] ^= 1
			require.NoError(t, os.WriteFile(file, data, 0o600))
		}
		run(0, "--dry-run", 0, 0, "601000 samples", "2 new, 0 already imported, 3 skipped", `adding {site="fra"}`, "are not imported")
		run(0, "--timeout 5s", exitFailed, 2, "no Store Gateway serves 2 of the blocks")
		for _, n := range b.nodes {
			require.Len(t, n.node.Bucket.Catalogue.Latest().Of("a"), 2)
		}
		run(1, "--no-wait -o json", 0, 2, `"present_blocks": 2`, `"queryable": false`)

		blockToImport(t, dir, 1, time.Hour, layout.Thanos{Labels: map[string]string{"tenant_id": "y"}})
		run(1, "", exitUsage, 2, `several tenants: ["x" "y"]`)
		run(1, "--no-wait --source-tenant y", 0, 3)
		run(1, "--no-wait --source-tenant y --label site=ams", 0, 4)

		for node := range 2 { // only one of them marks the deleted tenant's blocks
			b.cli(0, "tenant", "delete", "a", "--now")
			b.cli(0, "tenant", "create", "a")
			run(node, "--no-wait --source-tenant y", 0, 5+node)
			marks, _ := filepath.Glob(filepath.Join(bucket, "*", "deletion-mark.json"))
			require.Len(t, marks, 4+node)
		}

		// A slow upload is read to its end, and a stalled upload is not.
		for pause, want := range map[time.Duration]string{35 * time.Second: "wrong key", 62 * time.Second: "timeout"} {
			conn, err := network.Dial(t.Context(), "unix", filepath.Join(b.nodes[0].cfg.DataDir, server.SocketName))
			require.NoError(t, err)
			fmt.Fprint(conn, "POST /api/v1/imports/a/blocks HTTP/1.0\r\nAccept-Encoding: gzip\r\nContent-Length: 2\r\n\r\n")
			for _, part := range []string{"{", "}"} {
				time.Sleep(pause)
				fmt.Fprint(conn, part)
			}
			response, _ := io.ReadAll(conn)
			require.Contains(t, string(response), want)
			require.NoError(t, conn.Close())
		}
	})
}
