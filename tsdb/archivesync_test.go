package tsdb

import (
	"os"
	"syscall"
	"testing"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A repair fetches only the samples that queries do not return, and closes its gap once AddBlock succeeds.
// A power cut must not lose these samples unnoticed, even if the fsync of an earlier attempt failed.
func TestARepairThatIsRetriedAfterAFailedFsyncIsDurable(t *testing.T) {
	source, want := openDB(t), sample{start.UnixMilli(), 5}
	mustStore(t, source, series{metric("up"), []sample{want}})
	require.NoError(t, source.Cut(t.Context(), acme))
	blocks, err := BlocksIn(source.Path(acme))
	require.NoError(t, err)

	fsyncs := 0
	db := openDB(t, func(c *Config) {
		c.syncArchive = func(dir string) error {
			fsyncs++
			if fsyncs == 1 {
				return syscall.EIO
			}
			return durable.Sync(dir)
		}
	})
	mustStore(t, db, series{metric("other"), []sample{want}})
	repair := func() error {
		complete := len(held(t, db, acme)) == 2
		return db.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
			if complete {
				return promtsdb.BlockMeta{}, nil
			}
			return blocks[0].BlockMeta, os.CopyFS(dir, os.DirFS(blocks[0].Dir))
		})
	}
	require.ErrorIs(t, repair(), syscall.EIO)
	require.NoError(t, repair())
	require.Len(t, held(t, db, acme), 2)

	files := db.all()[0].files
	files.mu.Lock()
	defer files.mu.Unlock()
	require.Len(t, files.Blocks, 1, "the repair has succeeded, but the manifest lacks its block")
}
