package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/bench/history"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// A job merges the blocks of the smallest compaction window.
const jobInputs, jobInputRange = 4, 2 * time.Hour

// The required figures. A node with a budget of 1 GiB allows a job the same heap.
const maxCompactionRatio, maxCompactionHeapMiB = 2.5, 128

// compactionJob holds the inputs of a compaction, on disk and in the bucket.
type compactionJob struct {
	bucket objstore.Bucket
	of     rewrite.Erasure
	local  []blockdir.Block
	listed []catalogue.Block
}

// measureCompactions merges blocks that consist mostly of chunks, and blocks that consist mostly of an index.
func (h *historyBench) measureCompactions(ctx context.Context) error {
	opened, err := bucket.Open([]byte(h.minio.Config()), nil, nil)
	if err != nil {
		return err
	}
	defer opened.Close()
	job := compactionJob{bucket: bucket.NewTimed(opened, func(context.Context, error) {})}
	job.of = rewrite.Erasure{Bucket: ulid.Make().String(), Target: layout.ImportTarget{
		Cluster: "bench", Tenant: history.Tenant, Incarnation: 1, Labels: catalogue.Labels{Tenant: history.TenantLabel, Replica: "receive_replica"},
	}}
	if err := opened.Upload(ctx, "muster/identity/"+job.of.Bucket+".txt", strings.NewReader("bench")); err != nil {
		return err
	}
	for _, spec := range []history.Spec{{Series: h.series / 10, Interval: historyInterval}, {Series: h.series, Interval: 15 * time.Minute}} {
		if err := h.measureCompaction(ctx, job, spec); err != nil {
			return err
		}
	}
	return nil
}

func (h *historyBench) measureCompaction(ctx context.Context, job compactionJob, spec history.Spec) error {
	var size int64
	spec.Duration = jobInputRange
	for i := range jobInputs {
		spec.Start = historyEnd.Add(time.Duration(i-jobInputs) * jobInputRange)
		b, err := spec.Write(ctx, h.dir)
		if err != nil {
			return err
		}
		if _, err := h.minio.Upload(ctx, b); err != nil {
			return err
		}
		meta, err := catalogue.ReadMeta(ctx, job.bucket, b.ULID, job.of.Target.Labels)
		if err != nil {
			return err
		}
		job.local = append(job.local, b)
		job.listed = append(job.listed, meta.Block)
		size += meta.Bytes
	}
	fmt.Printf("\ncompaction: %d blocks of %d series with a sample every %v, %d MB\n", jobInputs, spec.Series, spec.Interval, size/1e6)
	want := jobInputs * job.local[0].Stats.NumSamples
	baseline, _, err := h.measureMerge(ctx, "Prometheus' compactor", job.withPrometheus, want)
	if err != nil {
		return err
	}
	if _, _, err := h.measureMerge(ctx, "merge.Write", job.withMergeWrite, want); err != nil {
		return err
	}
	cpu, heap, err := h.measureMerge(ctx, "a node's whole job", job.asNode, want)
	if err != nil {
		return err
	}
	h.require("CPU time of the job / Prometheus", cpu.Seconds()/baseline.Seconds(), maxCompactionRatio)
	h.require("MiB of live heap", float64(heap)/(1<<20), maxCompactionHeapMiB)
	return nil
}

// A mergeFunc compacts blocks with a scratch directory, and returns the number of samples in the output.
type mergeFunc func(ctx context.Context, dir string) (uint64, error)

// measureMerge returns the CPU time and the peak of the live heap of this process during a compaction.
func (h *historyBench) measureMerge(ctx context.Context, name string, compact mergeFunc, want uint64) (time.Duration, int64, error) {
	dir := filepath.Join(h.dir, "scratch")
	defer os.RemoveAll(dir)
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its buffers for one more cycle
	self := server{pids: []int{os.Getpid()}}
	before := self.usage().CPU()
	heap, err := peakDuring(liveHeap, func() error {
		got, err := compact(ctx, dir)
		if err == nil && got != want {
			return fmt.Errorf("the output has %d samples, want %d", got, want)
		}
		return err
	})
	if err != nil {
		return 0, 0, fmt.Errorf("%s: %w", name, err)
	}
	cpu := self.usage().CPU() - before
	fmt.Printf("  %s: CPU %v, peak live heap %d MiB\n", name, cpu, heap>>20)
	return cpu, heap, nil
}

func liveHeap() (int64, error) {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64()), nil
}

func (j compactionJob) withPrometheus(ctx context.Context, dir string) (uint64, error) {
	c, err := promtsdb.NewLeveledCompactor(ctx, nil, slog.New(slog.DiscardHandler), []int64{jobInputRange.Milliseconds()}, nil, nil)
	if err != nil {
		return 0, err
	}
	var dirs []string
	for _, b := range j.local {
		dirs = append(dirs, b.Dir)
	}
	ids, err := c.Compact(dir, dirs, nil)
	if err != nil || len(ids) == 0 {
		return 0, err
	}
	out, err := blockdir.Read(filepath.Join(dir, ids[0].String()), ids[0])
	return out.Stats.NumSamples, err
}

func (j compactionJob) withMergeWrite(ctx context.Context, dir string) (uint64, error) {
	var inputs []merge.Input
	for _, b := range j.local {
		opened, err := blockdir.Open(b.Dir)
		if err != nil {
			return 0, err
		}
		defer opened.Close()
		inputs = append(inputs, merge.Input{Series: opened.AllSeries(ctx), Samples: b.Stats.NumSamples})
	}
	out, err := merge.Write(ctx, dir, ulid.Make(), inputs, merge.Options{
		Merge: dedup.MergeGreatest, SegmentBytes: chunks.DefaultChunkSegmentSize, Progress: func(int64) error { return nil },
	})
	return out.Stats.NumSamples, err
}

// asNode also downloads and checks the inputs, and uploads and compares the output.
func (j compactionJob) asNode(ctx context.Context, dir string) (uint64, error) {
	c := rewrite.Compactor{Rewriter: rewrite.Rewriter{
		Bucket: j.bucket, Dir: dir, Notef: func(string, ...any) {},
		Confirm: func(context.Context, rewrite.Erasure) error { return nil },
		Limits:  layout.RewriteLimits{SpareBytes: func() int64 { return math.MaxInt64 }, HeapBytes: maxCompactionHeapMiB << 20},
	}}
	if err := c.Compact(ctx, j.of, j.listed); err != nil {
		return 0, err
	}
	var newest string
	err := j.bucket.Iter(ctx, "", func(name string) error {
		if len(name) == ulid.EncodedSize+len(objstore.DirDelim) {
			newest = max(newest, name)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	text, err := bucket.Read(ctx, j.bucket, newest+blockdir.MetaName)
	if err != nil {
		return 0, err
	}
	var out layout.Meta
	err = json.Unmarshal(text, &out)
	return out.Stats.NumSamples, err
}
