package tsdb

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"golang.org/x/sys/unix"
)

// scrape returns a share of n series with ten labels and one sample each. The returned function
// advances all samples to the next scrape.
func scrape(n int) (s *share, step func()) {
	var all []series
	for i := range n {
		raw := metric("http_request_duration_seconds_bucket",
			"cluster", "prod-eu-1", "container", "api-server", "endpoint", "http-metrics",
			"instance", fmt.Sprintf("10.12.%d.%d:8080", i/250, i%250), "job", "monitoring/api-server",
			"le", "0.25", "method", "GET", "namespace", "payments-production", "pod", fmt.Sprintf("api-server-7c9f8d6b5-%05d", i))
		all = append(all, series{raw, []sample{{start.UnixMilli(), float64(i)}}})
	}
	s = shareOf(all...)
	return s, func() {
		for i := range s.all {
			s.all[i].samples[0].t += 15_000
			s.all[i].samples[0].v++
		}
	}
}

func TestTheCanonicalFormIsThatOfLabelsInMemory(t *testing.T) {
	long := strings.Repeat("v", 300) // a label value long enough to need a multi-byte length prefix
	want, got := labels.FromStrings("__name__", "m", "x", long), viewLabels(metric("m", "x", long))
	if !labels.Equal(want, got) || want.Hash() != got.Hash() || got.Get("x") != long {
		t.Fatalf("%v is read as %v", want, got)
	}
}

func TestKnownSeriesCostNoAllocation(t *testing.T) {
	db := openDB(t)
	const n = 2000
	s, step := scrape(n)
	out := make([]Outcome, n)
	append2000 := func() {
		if _, _, err := db.Append(t.Context(), acme, s, false, false, out); err != nil {
			t.Fatal(err)
		}
		step()
	}
	for range 5 {
		append2000()
	}
	got := testing.AllocsPerRun(20, append2000)
	t.Logf("%.0f allocations for %d samples", got, n)
	// Allow for the appender, batch and WAL records. No new chunks are allocated, because each
	// series stays below 120 samples.
	if got > 100 {
		t.Fatalf("%.0f allocations for %d samples of known series", got, n)
	}
	expectEach(t, out, Stored)
}

func BenchmarkAppendByIdentity(b *testing.B) {
	for _, repeat := range []bool{false, true} {
		b.Run(fmt.Sprintf("series=2000/repeat=%v", repeat), func(b *testing.B) {
			db := openDB(b)
			const n = 2000
			s, step := scrape(n)
			out := make([]Outcome, n)
			b.ReportAllocs()
			before := cpuTime(b)
			for b.Loop() {
				if _, _, err := db.Append(b.Context(), acme, s, repeat, false, out); err != nil {
					b.Fatal(err)
				}
				step()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/sample")
			b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N*n), "cpu-ns/sample")
		})
	}
}

// BenchmarkReadBack measures retries of stored samples, which the TSDB refuses and which are then
// looked up and found to be stored.
func BenchmarkReadBack(b *testing.B) {
	db := openDB(b)
	const n = 2000
	s, step := scrape(n)
	out := make([]Outcome, n)
	for range 2 {
		if _, _, err := db.Append(b.Context(), acme, s, false, false, out); err != nil {
			b.Fatal(err)
		}
		step()
	}
	old, _ := scrape(n)
	before := cpuTime(b)
	for b.Loop() {
		if _, _, err := db.Append(b.Context(), acme, old, true, false, out); err != nil {
			b.Fatal(err)
		}
	}
	expectEach(b, out, Stored)
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N*n), "cpu-ns/sample")
}

// BenchmarkLateSamples appends new samples that are a few minutes late, 2,000 series per share.
// Each is first looked up in the stored data, because any sender except Prometheus may be retrying.
// In some cases an out-of-order block for the same time range has all the series, with only older
// samples or with older and newer samples.
func BenchmarkLateSamples(b *testing.B) {
	for _, held := range []int{2500, 50_000} {
		for _, block := range []struct {
			name string
			ages []int64
		}{{"none", nil}, {"older", []int64{1200_000, 400_000}}, {"around", []int64{1200_000, 1}}} {
			b.Run(fmt.Sprintf("series=%d/block=%s", held, block.name), func(b *testing.B) { benchmarkLate(b, held, block.ages) })
		}
	}
}

func benchmarkLate(b *testing.B, held int, block []int64) {
	db := openDB(b)
	const n = 2000
	all, _ := scrape(held)
	out, from := make([]Outcome, n), 0
	appendNext := func(at int64, repeat bool) {
		if from+n > held {
			from = 0
		}
		s := &share{all: all.all[from : from+n], hashes: all.hashes[from : from+n]}
		from += n
		for i := range s.all {
			s.all[i].samples[0].t = at
		}
		if _, _, err := db.Append(b.Context(), acme, s, repeat, false, out); err != nil {
			b.Fatal(err)
		}
	}
	now := start.Add(time.Hour).UnixMilli()
	for _, age := range append([]int64{1800_000, 900_000, 0}, block...) {
		for range (held + n - 1) / n {
			appendNext(now-age, false)
		}
	}
	if block != nil {
		if err := cutLateOnly(b, engineOf(b, db)); err != nil {
			b.Fatal(err)
		}
	}
	before := cpuTime(b)
	for i := int64(0); b.Loop(); i++ {
		appendNext(now-(5+i*97%300)*1000-i/300, true)
	}
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N*n), "cpu-ns/sample")
	expectEach(b, out, Stored)
}

// BenchmarkOpenTenant measures the cost of an open tenant with one series, before and after its
// first out-of-order sample.
func BenchmarkOpenTenant(b *testing.B) {
	for _, windowed := range []bool{false, true} {
		b.Run(fmt.Sprintf("windowed=%v", windowed), func(b *testing.B) {
			db := openDB(b)
			var set []Settings
			for i := range b.N {
				set = append(set, Settings{Key: Key{Tenant: fmt.Sprint("t", i)}})
			}
			db.SetTenants(set, nil)
			at := start.UnixMilli()
			before := heap()
			b.ResetTimer()
			for _, s := range set {
				all := []sample{{at, 1}}
				if windowed {
					all = append(all, sample{at - 1, 1})
				}
				out := make([]Outcome, len(all))
				if _, _, err := db.Append(b.Context(), s.Key, shareOf(series{metric("up"), all}), false, false, out); err != nil {
					b.Fatal(err)
				}
			}
			b.StopTimer()
			b.ReportMetric(float64(heap()-before)/float64(b.N)/1024, "KiB/tenant")
		})
	}
}

func heap() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// cpuTime returns this process's CPU time in nanoseconds, which is more reliable than wall-clock
// time on a busy machine.
func cpuTime(b *testing.B) int64 {
	b.Helper()
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return u.Utime.Nano() + u.Stime.Nano()
}
