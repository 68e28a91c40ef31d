package reader

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

var (
	ample  = Usage{Disk: 1 << 30, Heap: 1 << 30, Files: 1000}
	always = ring.Period{Begin: math.MinInt64, End: math.MaxInt64}
)

// writeBlock writes series with three chunks between the times 0 and 300 into a bucket's directory, in chunk files
// of 256 KiB. Every tenth series has native histograms.
func writeBlock(t *testing.T, bucket string, series int) ulid.ULID {
	id, random := ulid.Make(), rand.New(rand.NewPCG(1, 0))
	var all []labels.Labels
	for i := range series {
		ls := labels.FromStrings("__name__", fmt.Sprint("m", i%7), "bar", strconv.Itoa(i), "foo", []string{"", "bar", "baz", "meh"}[i%4])
		all = append(all, ls.WithoutEmpty())
	}
	slices.SortFunc(all, labels.Compare)
	_, err := blockdir.Write(filepath.Join(bucket, id.String()), id, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 256<<10)
		require.NoError(t, err)
		defer w.Close()
		for i, ls := range all {
			var metas []chunks.Meta
			for k := range int64(3) {
				metas = append(metas, randomChunk(t, random, 100*k+random.Int64N(50), i%10 == 0))
			}
			require.NoError(t, w.Add(ls, metas))
		}
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	return id
}

func randomChunk(t *testing.T, random *rand.Rand, from int64, histograms bool) chunks.Meta {
	m := chunks.Meta{MinTime: from, MaxTime: from + 19, Chunk: chunkenc.NewXORChunk()}
	if histograms {
		m.Chunk = chunkenc.NewHistogramChunk()
	}
	app, err := m.Chunk.Appender()
	for at := from; at <= m.MaxTime && err == nil; at++ {
		if histograms {
			_, _, app, err = app.AppendHistogram(nil, 0, at, tsdbutil.GenerateTestHistogram(at), true)
		} else {
			app.Append(0, at, random.Float64())
		}
	}
	require.NoError(t, err)
	return m
}

// testCache is a cache of a directory, which checks that reads release all that they reserve.
type testCache struct {
	*Cache
	t       *testing.T
	dir     string
	charged atomic.Int64
}

func newTestCache(t *testing.T, dir string, limits Usage) *testCache {
	objects, err := filesystem.NewBucket(dir)
	require.NoError(t, err)
	c := &testCache{t: t, dir: dir, Cache: New(Config{Bucket: objects, Dir: t.TempDir(), Limits: limits, HasSpace: func(int64) bool { return true }})}
	t.Cleanup(func() {
		c.Close()
		require.Zero(t, c.used)
		require.Zero(t, c.Bytes())
		require.Zero(t, c.charged.Load())
	})
	return c
}

func (c *testCache) query(id ulid.ULID) Query {
	m, err := catalogue.ReadMeta(c.t.Context(), c.cfg.Bucket, id, catalogue.Labels{})
	require.NoError(c.t, err)
	charge := func(bytes int64) error {
		c.charged.Add(bytes)
		return nil
	}
	return Query{Block: &m.Block, Period: always, Charge: charge, Progress: func(bool) {
		if c.Bytes() > c.Limit() {
			c.t.Error("the cache exceeds its limit")
		}
	}}
}

func seriesText(ls labels.Labels, metas []chunks.Meta) string {
	text := []byte(ls.String())
	for _, m := range metas {
		text = fmt.Append(text, m.MinTime, m.MaxTime, m.Chunk.Encoding(), string(m.Chunk.Bytes()))
	}
	return string(text)
}

func (c *testCache) series(ctx context.Context, q Query) (all []string, _ error) {
	err := c.Series(ctx, q, false, func(ls labels.Labels, metas []chunks.Meta) error {
		all = append(all, seriesText(ls, metas))
		return nil
	})
	return all, err
}

func (c *testCache) labels(q Query, name string) (all []string) {
	require.NoError(c.t, c.Labels(c.t.Context(), q, name, func(one string) error {
		all = append(all, strings.Clone(one))
		return nil
	}))
	slices.Sort(all)
	return slices.Compact(all)
}

// inPrometheus returns a querier of Prometheus' own reader.
func (c *testCache) inPrometheus(id ulid.ULID) storage.ChunkQuerier {
	block, err := promtsdb.OpenBlock(nil, filepath.Join(c.dir, id.String()), nil, nil)
	require.NoError(c.t, err)
	querier, err := promtsdb.NewBlockChunkQuerier(block, always.Begin, always.End)
	require.NoError(c.t, err)
	c.t.Cleanup(func() {
		require.NoError(c.t, querier.Close())
		require.NoError(c.t, block.Close())
	})
	return querier
}

func expected(t *testing.T, from storage.ChunkQuerier, q Query) (all []string) {
	ms := append(slices.Clone(q.Matchers), labels.MustNewMatcher(labels.MatchEqual, "absent", ""))
	set := from.Select(t.Context(), true, &storage.SelectHints{Start: q.Period.Begin, End: q.Period.End, DisableTrimming: true}, ms...)
	for set.Next() {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(t, err)
		all = append(all, seriesText(set.At().Labels(), metas))
	}
	require.NoError(t, set.Err())
	return all
}
