package listing

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// listedBlocks returns the bucket's blocks as a catalogue has them.
func listedBlocks(c *shiptest.Cluster, t *testing.T) (blocks []catalogue.Block) {
	for _, id := range shiptest.BlocksOf(t, c.Root()) {
		text, err := os.ReadFile(filepath.Join(c.Root(), id.String(), layout.MetaName))
		require.NoError(t, err)
		m, err := catalogue.ParseMeta(text, id, catalogue.Labels{})
		require.NoError(t, err)
		m.Owner = 1
		blocks = append(blocks, m.Block)
	}
	return blocks
}

func TestTheAuditRecognizesTheUploadOfAdjacentLostWindows(t *testing.T) {
	shiptest.WithShippedWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		// As for samples past the retention, the audit cannot assume that the nodes had all samples.
		report := &ship.UploadReport{}
		var losses []catalogue.Loss
		for _, b := range slices.DeleteFunc(listedBlocks(c, t), func(b catalogue.Block) bool { return b.MinTime >= 4*shiptest.Hour }) {
			losses = append(losses, catalogue.Loss{Block: b, NoticedMs: c.Lose(t, b.MinTime).NoticedMs})
			report.Lacks = append(report.Lacks, b.ID)
		}
		require.Len(t, losses, 2)
		for _, n := range c.Nodes {
			n.Learn(t, losses...)
		}
		c.Run(t, 5*time.Minute)
		require.Equal(t, 3*shiptest.ClusterSeries*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
		audit := tenantAudit{
			Audit:  &Audit{Members: map[string]*ship.UploadReport{"n1": report}},
			tenant: &clusterpb.Tenant{Incarnation: 1},
			blocks: listedBlocks(c, t),
		}
		for _, l := range losses {
			require.True(t, audit.isUploadedAgain(&l), "the loss stays, although the bucket has all samples")
		}
	})
}
