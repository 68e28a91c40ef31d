package ship_test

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

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The Purger and the Compactor take an upload under an old ID for abandoned.
func TestABacklogOfSlowUploadsUsesNoOldIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const windows = 4
		b := shiptest.NewBed(t, "a")
		for i := range int64(windows) {
			shiptest.WriteBlock(t, b.Sources[0].Dir, i*2*shiptest.Hour, 1)
		}
		var oldest time.Duration
		b.Bucket.Refuse = func(op, name string) error {
			if op == "upload" && path.Base(name) == layout.IndexName {
				time.Sleep(7 * time.Hour)
				oldest = max(oldest, time.Since(ulid.MustParse(path.Dir(name)).Timestamp()))
			}
			return nil
		}
		require.Equal(t, windows, b.Sync(t))
		require.Less(t, oldest, layout.MaxUploadAge)
	})
}

// Other members take over from a builder that reports no progress.
func TestABuilderReportsProgressWhileItVerifies(t *testing.T) {
	const series = 20
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, series)
	var steps uint64
	b.Shipper.Config().Check = func(ctx context.Context, src layout.Source, id ulid.ULID) error {
		before := b.Shipper.Offer().Progress
		_, err := blockdir.Check(ctx, path.Join(src.Dir, id.String()), id)
		steps = b.Shipper.Offer().Progress - before
		return err
	}
	b.Sync(t)
	require.Greater(t, steps, uint64(series))
}

// The first node by hash finishes its head compaction after another node has begun to build.
func TestNoNodeRepeatsALongBuildThatMakesProgress(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		first := builderOf(c, mint)
		var builders atomic.Int32
		for _, n := range c.Nodes {
			n.Bucket.Refuse = shiptest.RefuseBlocks(sync.OnceValue(func() error {
				builders.Add(1)
				for range 90 {
					time.Sleep(time.Minute)
					n.Progress().Add(1)
				}
				return nil
			}))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		var late sync.WaitGroup
		first.Idle = true
		late.Go(func() {
			time.Sleep(25 * time.Minute)
			_ = first.Run(ctx)
		})
		c.Run(t, 2*time.Hour)
		late.Wait()
		require.EqualValues(t, 1, builders.Load())
		c.RequireOneCopy(t, 1, 1)
	})
}

func TestAMissedOfferDoesNotExtendTheWaitForAHungBuilder(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		began := time.Now()
		var hung atomic.Value // the name of the first builder
		c.Fault = func(call, node string) error {
			if call == "offer" && node == hung.Load() && time.Since(began)%(30*time.Minute) > 27*time.Minute {
				return errors.New("timeout")
			}
			return nil
		}
		var waiting []int
		for _, n := range c.Nodes {
			n.Bucket.Refuse = shiptest.RefuseBlocks(func() error {
				if !hung.CompareAndSwap(nil, n.Config().Node) {
					return nil
				}
				time.Sleep(2 * time.Hour)
				waiting = c.Pending(t)
				return errors.New("timeout")
			})
		}
		c.Run(t, 3*time.Hour)
		require.Equal(t, make([]int, len(c.Nodes)), waiting)
	})
}
