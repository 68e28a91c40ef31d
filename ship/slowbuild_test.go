package ship

import (
	"context"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The Purger and the Compactor take an upload under an old ID for abandoned.
func TestABacklogOfSlowUploadsUsesNoOldIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const windows = 4
		b := newBed(t, "a")
		for i := range int64(windows) {
			writeBlock(t, b.sources[0].Dir, i*2*hour, 1)
		}
		var oldest time.Duration
		b.bucket.refuse = func(op, name string) error {
			if op == "upload" && path.Base(name) == indexName {
				time.Sleep(7 * time.Hour)
				oldest = max(oldest, time.Since(ulid.MustParse(path.Dir(name)).Timestamp()))
			}
			return nil
		}
		require.Equal(t, windows, b.sync(t))
		require.Less(t, oldest, maxUploadAge)
	})
}

// Other members take over from a builder that reports no progress.
func TestABuilderReportsProgressWhileItVerifies(t *testing.T) {
	const series = 20
	b := newBed(t, "a")
	writeBlock(t, b.sources[0].Dir, 0, series)
	var steps uint64
	b.shipper.cfg.Check = func(ctx context.Context, src Source, id ulid.ULID) error {
		before := b.shipper.Offer().Progress
		_, err := blockdir.Check(ctx, path.Join(src.Dir, id.String()), id)
		steps = b.shipper.Offer().Progress - before
		return err
	}
	b.sync(t)
	require.Greater(t, steps, uint64(series))
}
