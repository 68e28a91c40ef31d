package diff

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunks"
)

// BenchmarkDigestAndFill compares and fetches ten minutes of data written at 20,000 samples per
// second.
func BenchmarkDigestAndFill(b *testing.B) {
	const series, steps = 50_000, 240
	from := openDB(b, b.TempDir())
	all := make([]one, series)
	for step := range steps {
		for s := range all {
			all[s] = one{series: s, t: start.Add(time.Duration(step) * 2500 * time.Millisecond).UnixMilli()}
		}
		store(b, from, all)
	}
	in := minutesFrom(start, 10)
	b.Run("digest", func(b *testing.B) {
		for b.Loop() {
			digest(b, from, in, every)
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/series/steps, "ns/sample")
	})
	b.Run("fill", func(b *testing.B) {
		for b.Loop() {
			if n := fill(b, openDB(b, b.TempDir()), from, in); n != series*steps {
				b.Fatal(n)
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/series/steps, "ns/sample")
	})
}

// BenchmarkWindowCheck measures one replica's work when replicas compare a finished block time
// range: two hours with a sample every 2.5s, in which one of every 16 series is compared. With
// three replicas, each sample is hashed for six such comparisons.
func BenchmarkWindowCheck(b *testing.B) {
	const series, steps = 4000, 2880
	db := openDB(b, b.TempDir())
	all := make([]one, series)
	for step := range steps {
		for s := range all {
			all[s] = one{series: s, t: start.Add(time.Duration(step) * 2500 * time.Millisecond).UnixMilli()}
		}
		store(b, db, all)
	}
	if err := db.Cut(b.Context(), acme); err != nil {
		b.Fatal(err)
	}
	began := usedCPU(b)
	for b.Loop() {
		digest(b, db, minutesFrom(start, 120), func(hash uint64) bool { return hash%16 == 0 })
	}
	b.ReportMetric(float64(usedCPU(b)-began)/float64(b.N)/series/steps, "CPU-ns/sample")
}

// BenchmarkShiftedChunks subtracts a series whose slot has moved. The new replica has the later samples, in chunks
// with other boundaries.
func BenchmarkShiftedChunks(b *testing.B) {
	const samples, moved, perChunk = 1200, 300, 120
	seconds := make([]int64, samples)
	for i := range seconds {
		seconds[i] = int64(i)
	}
	split := func(seconds []int64) (all []chunks.Meta) {
		for part := range slices.Chunk(seconds, perChunk) {
			all = append(all, chunkAt(part...))
		}
		return all
	}
	ours, theirs := seriesOf(split(seconds[moved:])), seriesOf(split(seconds))
	s := subtraction{in: NewMinutes(seconds[:samples/60]), merge: chain, onConflict: func(uint64, int64) { b.Error("equal values conflict") }}
	began := usedCPU(b)
	for b.Loop() {
		if _, err := s.missing(ours, theirs); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(usedCPU(b)-began)/float64(b.N)/samples, "CPU-ns/sample")
}

// usedCPU returns the CPU time of this process. Computing a digest is throttled, so wall-clock time
// would be misleading.
func usedCPU(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
