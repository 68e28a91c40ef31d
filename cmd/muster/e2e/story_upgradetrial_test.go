package e2e

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func (b *historyBed) clusterID() string { return b.nodes[0].node.Cluster.State().Cluster().GetId() }

func (b *historyBed) catalogueFile() string {
	return filepath.Join(b.bucket, "muster", "catalogue", b.clusterID()+".json.gz")
}

// writeOldCatalogue atomically writes a catalogue without an instance, as release 0.6.0 does.
func (b *historyBed) writeOldCatalogue() {
	require.NoError(b.t, os.MkdirAll(filepath.Dir(b.catalogueFile()), 0o700))
	require.NoError(b.t, durable.Replace(b.catalogueFile(), func(w io.Writer) error {
		zipped := gzip.NewWriter(w)
		header := catalogue.Header{Version: 1, Cluster: b.clusterID(), ListedMs: time.Now().UnixMilli()}
		return errors.Join(json.NewEncoder(zipped).Encode(header), zipped.Close())
	}))
}

func TestAFirstClaimWaitsForTheNextCatalogueOfAnOldRelease(t *testing.T) {
	for name, then := range map[string]func(*historyBed){
		"a clone": func(b *historyBed) {
			for range 2 {
				b.writeOldCatalogue()
				time.Sleep(15 * time.Minute)
			}
			require.Empty(b.t, b.blocksWith("meta.json"))
			require.Contains(b.t, b.alarms(0), "has been using it")
		},
		"a clone whose original has a corrupt catalogue": func(b *historyBed) {
			require.NoError(b.t, os.Truncate(b.catalogueFile(), 0))
			time.Sleep(10 * time.Minute)
			require.Empty(b.t, b.blocksWith("meta.json"))
			require.Contains(b.t, b.alarms(0), "may still run")
			b.writeOldCatalogue()
			time.Sleep(time.Minute)
			require.Contains(b.t, b.alarms(0), "has been using it")
		},
		"an upgrade": func(b *historyBed) {
			b.await("the block is uploaded", func() bool { return len(b.blocksWith("meta.json")) == 1 })
			b.cli(0, "tenant", "delete", "a", "--now")
			b.awaitListing()
			require.Zero(b.t, b.marks())
			require.Contains(b.t, b.alarms(0), "has taken over")
		},
		"a take-over": func(b *historyBed) {
			b.cli(0, "bucket", "take-over")
			b.await("the block is uploaded", func() bool { return len(b.blocksWith("meta.json")) == 1 })
			b.cli(0, "tenant", "delete", "a", "--now")
			b.awaitListing()
			require.Equal(b.t, 1, b.marks())
			require.NotContains(b.t, b.alarms(0), "bucket")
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
				b.write(0, "a", batch("old", 50, time.Now().Add(-5*time.Hour).UnixMilli())...)
				time.Sleep(time.Second)
				require.NoError(t, b.nodes[0].node.TSDB.Cut(t.Context(), b.keyOf(0, "a")))
				b.stop(0)
				b.start(0)
				b.awaitListing()
				require.Empty(t, b.blocksWith("meta.json"))
				require.Contains(t, b.alarms(0), "may still run")
				require.Equal(t, "50 complete", b.result(0))
				then(b)
			})
		})
	}
}
