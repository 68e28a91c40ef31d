package ship

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// catalogued returns the bucket's blocks as those of a proofBed's tenant.
func (c *cluster) catalogued(t *testing.T) (blocks []catalogue.Block) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(c.root(), "*", metaName))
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
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		before := newCluster(t, t.TempDir(), len(c.nodes))
		before.replicate(t, mint)
		before.run(t, time.Hour)
		lost := before.catalogued(t)
		require.Len(t, lost, 1)

		addBucket := c.withoutBucket(t)
		for i := range c.nodes {
			addBucket(i)
			c.run(t, 15*time.Minute)
		}
		shards := c.catalogued(t)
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

func TestFailedAttemptsToLeaveABucketKeepTheFormerBuckets(t *testing.T) {
	l := newBed(t).ledger
	shipped := Entry{Tenant: "a", Incarnation: 1, Block: ulid.Make()}
	require.NoError(t, l.Record(shipped))
	require.NoError(t, l.leave("first"))
	require.NoError(t, l.Record(shipped))

	require.NoError(t, os.Remove(l.formerPath()))
	require.NoError(t, os.Mkdir(l.formerPath(), 0o700)) // makes the write fail
	for range maxFormerBuckets {
		require.Error(t, l.leave("second"))
	}
	require.NoError(t, os.Remove(l.formerPath()))
	require.NoError(t, l.leave("second"))
	require.EqualValues(t, "first second", l.alsoIn(shipped.Block, "third"))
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
