// Package history provides the data for the benchmark of reads and compactions in the bucket.
//
//	block.go  generates blocks
//	minio.go  runs MinIO and uploads blocks
//	proxy.go  serves one block under many IDs and times, adds latency and counts requests
//	shift.go  moves the samples in a response to another time
//
// # Method
//
// The benchmark needs Linux, thanos and minio, and fails if a figure exceeds its limit. SERIES=60000 shortens it, and
// BENCH="--history reads" or "--history compaction" selects a part.
//
// For reads, one generated two-day block has a million counters, a sample every 15 s and an index of 703 MB. Most
// unread chunks are omitted. A proxy in front of MinIO serves it as 183 consecutive blocks, adds 20 ms to each
// request, and counts the requests for blocks. A second node reads the same blocks through a Thanos Store Gateway
// with default caches, and must return equal results. Their CPU times are medians of five alternating runs.
//
// For compaction, the benchmark's process merges four two-hour blocks in three ways. Prometheus' compactor reads and
// writes local files. merge.Write also verifies its output. A node's job also downloads and checks the inputs,
// uploads the output over HTTP, and reads it back.
package history

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	labelCount      = 10
	samplesPerChunk = 120
	// patterns is the number of distinct sequences of values. Encoding each series would take too long.
	patterns = 61
)

// Spec describes a block of counters with the labels of package load.
type Spec struct {
	// Series is a multiple of load.Names.
	Series             int
	Start              time.Time
	Duration, Interval time.Duration
	// IsStored, if not nil, selects the series whose chunks are written. The other series have complete
	// index entries, but must not be read. It receives an argument of load.Name and an index into Pods.
	IsStored func(metric, pod int) bool
}

// Pods returns the labels of one metric's series, in the order of the index.
func (s Spec) Pods() (all []labels.Labels) {
	var builder labels.ScratchBuilder
	for i := 0; i < s.Series; i += load.Names {
		all = append(all, prompb.TimeSeries{Labels: load.SeriesLabels(i, labelCount)}.ToLabels(&builder, nil))
	}
	slices.SortFunc(all, labels.Compare)
	return all
}

// stores reports whether the i-th series of the index has chunks.
func (s Spec) stores(i int) bool {
	pods := s.Series / load.Names
	return s.IsStored == nil || s.IsStored(i/pods, i%pods)
}

// Write creates the block in a new directory under parent.
func (s Spec) Write(ctx context.Context, parent string) (blockdir.Block, error) {
	id := ulid.Make()
	dir := filepath.Join(parent, id.String())
	meta, err := blockdir.Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) {
		meta := promtsdb.BlockMeta{MinTime: s.Start.UnixMilli(), MaxTime: s.Start.Add(s.Duration).UnixMilli()}
		samples, err := chunks.NewWriter(filepath.Join(dir, blockdir.ChunksName))
		if err != nil {
			return meta, err
		}
		ix, err := index.NewWriter(ctx, filepath.Join(dir, blockdir.IndexName))
		if err != nil {
			return meta, errors.Join(err, samples.Close())
		}
		err = s.writeSeries(ix, samples, &meta.Stats)
		return meta, errors.Join(err, samples.Close(), ix.Close())
	})
	return blockdir.Block{BlockMeta: meta, Dir: dir}, err
}

func (s Spec) writeSeries(ix *index.Writer, samples *chunks.Writer, stats *promtsdb.BlockStats) error {
	pods := s.Pods()
	for _, text := range symbolsOf(pods) {
		if err := ix.AddSymbol(text); err != nil {
			return err
		}
	}
	counters, err := s.counters()
	if err != nil {
		return err
	}
	var last chunks.ChunkRef
	builder := labels.NewBuilder(labels.EmptyLabels())
	for i := range s.Series {
		metas := counters[i%patterns]
		for k := range metas {
			metas[k].Ref = last // the references in an index must not decrease
			blockdir.CountChunk(stats, metas[k].Chunk)
		}
		if s.stores(i) {
			if err := samples.WriteChunks(metas...); err != nil {
				return err
			}
			last = metas[len(metas)-1].Ref
		}
		builder.Reset(pods[i%len(pods)])
		builder.Set("__name__", load.Name(i/len(pods)))
		if err := ix.AddSeries(storage.SeriesRef(i), builder.Labels(), metas...); err != nil {
			return err
		}
		stats.NumSeries++
	}
	return nil
}

func symbolsOf(pods []labels.Labels) []string {
	found := map[string]bool{}
	for metric := range load.Names {
		found[load.Name(metric)] = true
	}
	for _, ls := range pods {
		ls.Range(func(l labels.Label) { found[l.Name], found[l.Value] = true, true })
	}
	return slices.Sorted(maps.Keys(found))
}

// counters returns the chunks of each pattern. A sample takes about two bytes.
func (s Spec) counters() (all [patterns][]chunks.Meta, _ error) {
	var times []int64
	for offset := s.Interval / 2; offset < s.Duration; offset += s.Interval {
		times = append(times, s.Start.Add(offset).UnixMilli())
	}
	random := rand.New(rand.NewPCG(1, 1))
	for i := range all {
		value := 1_000_000
		for part := range slices.Chunk(times, samplesPerChunk) {
			chunk := chunkenc.NewXORChunk()
			app, err := chunk.Appender()
			if err != nil {
				return all, err
			}
			for _, at := range part {
				value += random.IntN(30)
				app.Append(0, at, float64(value))
			}
			all[i] = append(all[i], chunks.Meta{Chunk: chunk, MinTime: part[0], MaxTime: part[len(part)-1]})
		}
	}
	return all, nil
}
