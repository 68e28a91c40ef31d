package ship

import (
	"context"
	"errors"
	"path"
	"sync"
	"sync/atomic"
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

// The first node by hash finishes its head compaction after another node has begun to build.
func TestNoNodeRepeatsALongBuildThatMakesProgress(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		first := c.builder(mint)
		var builders atomic.Int32
		for _, n := range c.nodes {
			n.bucket.refuse = refuseBlocks(sync.OnceValue(func() error {
				builders.Add(1)
				for range 90 {
					time.Sleep(time.Minute)
					n.progress.Add(1)
				}
				return nil
			}))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		var late sync.WaitGroup
		first.idle = true
		late.Go(func() {
			time.Sleep(25 * time.Minute)
			_ = first.Run(ctx)
		})
		c.run(t, 2*time.Hour)
		late.Wait()
		require.EqualValues(t, 1, builders.Load())
		c.requireOneCopy(t, 1, 1)
	})
}

func TestAMissedOfferDoesNotExtendTheWaitForAHungBuilder(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		began := time.Now()
		var hung atomic.Value // the name of the first builder
		c.fault = func(call, node string) error {
			if call == "offer" && node == hung.Load() && time.Since(began)%(30*time.Minute) > 27*time.Minute {
				return errors.New("timeout")
			}
			return nil
		}
		var waiting []int
		for _, n := range c.nodes {
			n.bucket.refuse = refuseBlocks(func() error {
				if !hung.CompareAndSwap(nil, n.cfg.Node) {
					return nil
				}
				time.Sleep(2 * time.Hour)
				waiting = c.pending(t)
				return errors.New("timeout")
			})
		}
		c.run(t, 3*time.Hour)
		require.Equal(t, make([]int, len(c.nodes)), waiting)
	})
}
