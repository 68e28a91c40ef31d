package e2e

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// writeOldCatalogue writes a catalogue without an instance, as release 0.6.0 does.
func (b *historyBed) writeOldCatalogue() {
	cluster := b.nodes[0].node.Cluster.State().Cluster().GetId()
	var data bytes.Buffer
	zipped := gzip.NewWriter(&data)
	require.NoError(b.t, json.NewEncoder(zipped).Encode(catalogue.Header{Version: 1, Cluster: cluster, ListedMs: time.Now().UnixMilli()}))
	require.NoError(b.t, zipped.Close())
	dir := filepath.Join(b.bucket, "muster", "catalogue")
	require.NoError(b.t, os.MkdirAll(dir, 0o700))
	require.NoError(b.t, os.WriteFile(filepath.Join(dir, cluster+".json.gz"), data.Bytes(), 0o600))
}

func TestAFirstClaimWaitsForTheNextCatalogueOfAnOldRelease(t *testing.T) {
	for name, then := range map[string]func(*historyBed){
		"a clone": func(b *historyBed) {
			for range 2 {
				b.writeOldCatalogue()
				time.Sleep(15 * time.Minute)
			}
			require.Zero(b.t, b.marks())
			require.Contains(b.t, b.alarms(0), "has been using it")
		},
		"an upgrade": func(b *historyBed) {
			b.await("the block is marked", func() bool { return b.marks() == 1 })
			require.NotContains(b.t, b.alarms(0), "bucket")
		},
		"a take-over": func(b *historyBed) {
			b.cli(0, "bucket", "take-over")
			b.awaitListing()
			require.Equal(b.t, 1, b.marks())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := &historyBed{bucket: t.TempDir()}
				b.bed = slottedBed(t, 1, 1, fewSlots, func(*server.Config) {})
				b.cli(0, "tenant", "create", "a", "--out-of-order-window", "1d")
				b.writeOldCatalogue()
				b.reconfigure(b.configure)
				b.settle()
				b.upload(5 * time.Hour)
				b.cli(0, "tenant", "delete", "a", "--now")
				b.stop(0)
				b.start(0)
				b.awaitListing()
				require.Zero(t, b.marks())
				require.NotContains(t, b.alarms(0), "bucket")
				require.Contains(t, b.cli(0, "cluster", "status", "-o", "json"), `"pending_jobs"`)
				then(b)
			})
		})
	}
}
