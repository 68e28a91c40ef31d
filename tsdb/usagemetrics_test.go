package tsdb

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/census"
)

// addScrapes adds a block with jitter and four metrics, of which copy and counter have the same values.
func (b mergeBed) addScrapes(from time.Time, hours, targets int) {
	require.NoError(b.t, b.DB.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 1<<20)
		require.NoError(b.t, err)
		defer w.Close()
		for _, name := range []string{"constant", "copy", "counter", "noisy"} {
			for target := range targets {
				rnd, count := rand.New(rand.NewPCG(uint64(target), 0)), 0.0
				var all []chunks.Meta
				for hour := range hours {
					m := chunks.Meta{MinTime: from.UnixMilli() + int64(hour)*3_600_000, Chunk: chunkenc.NewXORChunk()}
					app, _ := m.Chunk.Appender()
					for i := range int64(120) {
						m.MaxTime = m.MinTime + i*30_000 + min(i, rnd.Int64N(3))
						count += float64(rnd.IntN(50))
						app.Append(0, m.MaxTime, map[string]float64{"copy": count, "counter": count, "noisy": rnd.Float64()}[name])
					}
					all = append(all, m)
				}
				require.NoError(b.t, w.Add(labels.FromStrings("__name__", name, "target", fmt.Sprintf("%06d", target)), all))
			}
		}
		return w.Finish(b.t.Context())
	}))
}

func TestMetricSizesAddUpToThePlainAndThePackedFile(t *testing.T) {
	for _, hours := range []int{2, 24} {
		b := mergeBed{newErasureBed(t)}
		u, windows := b.DB.Usage(), int64(hours/2)
		b.addScrapes(start.Truncate(oneDay).Add(-3*oneDay), hours, 20)
		measure := func() (metrics []census.MetricSize, file, disk int64) {
			sizes, err := u.MetricSizes(t.Context(), acme, whole(64), start.UnixMilli(), func(labels.Labels) int { return 0 })
			require.NoError(t, err)
			require.NoError(t, u.AddPackedBytes(t.Context(), acme, sizes.Metrics))
			require.Len(t, sizes.Metrics, 4)
			u.MeasureDisk(acme)
			use, err := u.Tenant(t.Context(), acme, Part{})
			require.NoError(t, err)
			return sizes.Metrics, bytesBelow(filepath.Join(b.tenant().archive.path(b.archived()[0]), blockdir.ChunksName)), use.DiskBytes
		}
		before, plainFile, plainDisk := measure()
		b.DB.cfg.MayPack = always
		b.mergeTo(1)
		after, packedFile, packedDisk := measure()

		var plainSum, packedSum int64
		for i, m := range after {
			require.Zero(t, before[i].PackedBytes)
			require.Equal(t, before[i].Bytes, m.Bytes)
			plainSum += m.Bytes
			packedSum += m.PackedBytes
		}
		require.InEpsilon(t, plainFile, windows*plainSum, 0.02)
		require.InEpsilon(t, packedFile, windows*packedSum, 0.03)
		require.InEpsilon(t, plainFile-packedFile, plainDisk-packedDisk, 0.05)
		require.InEpsilon(t, after[1].PackedBytes, after[2].PackedBytes, 0.02, "equal series have equal shares")
		require.Less(t, after[0].PackedBytes, after[0].Bytes/4)
		require.Greater(t, after[3].PackedBytes, after[3].Bytes*2/3)

		b.addHistogram(b.archived()[0].maxt+1, blockdir.Fetched) // newer, but too small to be typical
		all := []census.MetricSize{{Name: "noisy", Samples: after[3].Samples}, {Name: "new", Samples: 1}}
		require.NoError(t, u.AddPackedBytes(t.Context(), acme, all))
		require.Equal(t, []int64{after[3].PackedBytes, 0}, []int64{all[0].PackedBytes, all[1].PackedBytes})
	}
}
