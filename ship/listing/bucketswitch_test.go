package listing

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// catalogued returns the bucket's blocks as those of a proofBed's tenant.
func catalogued(c *shiptest.Cluster, t *testing.T) (blocks []catalogue.Block) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(c.Root(), "*", layout.MetaName))
	require.NoError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		m, err := catalogue.ParseMeta(text, ulid.MustParse(filepath.Base(filepath.Dir(file))), catalogue.Labels{})
		require.NoError(t, err)
		m.Tenant = "a"
		m.Owner = 1
		blocks = append(blocks, m.Block)
	}
	return blocks
}

func TestUploadsOfOneNodeAfterAnotherEndALoss(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		before := shiptest.NewCluster(t, t.TempDir(), len(c.Nodes))
		before.Replicate(t, mint)
		before.Run(t, time.Hour)
		lost := catalogued(before, t)
		require.Len(t, lost, 1)

		addBucket := c.WithoutBucket(t)
		for i := range c.Nodes {
			addBucket(i)
			c.Run(t, 15*time.Minute)
		}
		shards := catalogued(c, t)
		for i := range shards {
			shards[i].Again = true
		}
		b := newProofBed(t)
		b.lostSamples(lost...)
		complete := b.Former
		require.EqualValues(t, lost[0].Samples, b.lostSamples(shards[1:]...))
		b.Former = complete
		require.Zero(t, b.lostSamples(shards...))
	})
}

// An operator has copied a repeated upload from a mistyped bucket into the right bucket.
func TestAnUploadThatIsCopiedToItsFormerBucketEndsALossForGood(t *testing.T) {
	b := newProofBed(t)
	b.BucketID = "right"
	original, copied := b.block(0, 2, 240, idsAt(1)), b.block(0, 2, 240, idsAt(2))
	original.Fingerprint = 7
	copied.Content = catalogue.Content{Fingerprint: 7, Again: true, AlsoIn: "right"}
	require.Zero(t, b.lostSamples(original, copied))
	require.Zero(t, b.lostSamples(copied))

	b.report.AppliedMs = 0 // the node has not seen the next listing
	require.Zero(t, b.lostSamples(copied), "the loss has returned")
	require.Equal(t, 240, b.lostSamples(), "the only copy has vanished")
}
