package custody

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// The next custodian gets no expired blocks, and may run a release that uploads no adopted ones.
func TestARemovalWaitsForTheUploadOfAdoptedBlocks(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.write()
		blocks, err := b.nodes["n3"].DB.Empty(t.Context(), b.key)
		require.NoError(t, err)
		kept := adopted.New(adopted.Config{
			Dir: t.TempDir(), Blocks: tsdb.NewBlockCache(oslimit.New()), MustShip: func(adopted.StoreID, tsdb.Key) bool { return true },
		})
		defer kept.Close()
		lost := adopted.StoreID{9}
		_, err = kept.Seal(lost, adopted.Seal{})
		require.NoError(t, err)
		require.NoError(t, kept.AddBlock(lost, b.key, func(dir string) (promtsdb.BlockMeta, error) {
			err := os.CopyFS(dir, os.DirFS(blocks[0].Dir))
			return blocks[0].BlockMeta, errors.Join(err, os.Remove(filepath.Join(dir, "meta.json")))
		}))
		bucket := &fakeBucket{safe: true, lacks: kept.Blocks(lost, b.key)[0].ULID}
		b.cfg.Adopted, b.cfg.Bucket = kept, bucket
		b.leaver = NewEvacuator(b.cfg)
		b.remove()
		b.leaver.step(t.Context())
		require.Contains(t, b.progress(), "1 blocks are not in the bucket, block "+bucket.lacks.String())
		*bucket = fakeBucket{safe: true}
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
	})
}
