package repair

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestAFetchedBlockIsShippedOnlyIfAllItsSourcesAre(t *testing.T) {
	// The helper "in" returns a callback that reports the samples as uploaded to the bucket on its first
	// calls (as many as the calls argument), and as not uploaded afterwards.
	in := func(bucket string, calls int64) read.ShippedTo {
		var called atomic.Int64
		return func(tsdb.Key, int64, int64) string {
			if called.Add(1) > calls {
				return ""
			}
			return bucket
		}
	}
	const always = 1000
	for name, c := range map[string]struct {
		n1, n3  read.ShippedTo
		shipped bool
	}{
		"both have uploaded":           {in("b", always), in("b", always), true},
		"the first has not":            {in("", always), in("b", always), false},
		"the second has not":           {in("b", always), in("", always), false},
		"one is an older release":      {in("b", always), nil, false},
		"they have different buckets":  {in("a", always), in("b", always), false},
		"a late sample comes mid-read": {in("b", always), in("b", 1), false},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				from := time.Now().Add(-time.Hour).Truncate(time.Minute)
				b.write(0, from, 30, "n2", "n3")
				b.write(1, from, 30, "n2", "n1")
				for i, to := range map[int]read.ShippedTo{0: c.n1, 2: c.n3} {
					b.nodes[i].reader.ReportShipped(to)
				}
				b.fetchFromAll(from.UnixMilli(), func(chunkenc.Iterator) {})
				blocks, err := tsdb.BlocksIn(b.nodes[1].DB.Path(b.key))
				require.NoError(t, err)
				require.Len(t, blocks, 1)
				require.EqualValues(t, 60, blocks[0].Stats.NumSamples)
				require.Equal(t, c.shipped, blocks[0].ShippedTo("b"))
				require.False(t, blocks[0].ShippedTo("a"))
			})
		})
	}
}
