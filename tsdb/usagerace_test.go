package tsdb

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/census"
)

func TestPackedBytesAreMeasuredWhileMergesReplaceTheBlock(t *testing.T) {
	testkit.Long(t)
	b := mergeBed{newErasureBed(t)}
	b.DB.cfg.MayPack = always
	var (
		done    atomic.Bool
		reports sync.WaitGroup
	)
	defer reports.Wait()
	defer done.Store(true)
	for range 2 {
		reports.Go(func() {
			for !done.Load() {
				if !assert.NoError(t, b.DB.Usage().AddPackedBytes(t.Context(), acme, []census.MetricSize{{Name: "noisy", Samples: 1}})) {
					done.Store(true)
				}
			}
		})
	}
	for hour := 0; hour < 30 && !done.Load(); hour++ {
		b.addScrapes(start.Truncate(oneDay).Add(-5*oneDay+time.Duration(hour)*time.Hour), 1, 1)
		b.DB.MergeBlocks(t.Context())
	}
}
