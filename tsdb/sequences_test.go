package tsdb

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// This test applies all tenant operations in random order. After each step, every sample reported
// as Stored must be readable and no loss of samples may be reported. MUSTER_SEQUENCES sets the
// number of sequences, and -rapid.seed reproduces a failure.
func TestStoredSamplesStayInAnySequenceOfOperations(t *testing.T) {
	testkit.Long(t)
	checks := fmt.Sprint(testkit.Cases(3, 8))
	if n := os.Getenv("MUSTER_SEQUENCES"); n != "" {
		checks = n
	}
	before := flag.Lookup("rapid.checks").Value.String()
	require.NoError(t, flag.Set("rapid.checks", checks))
	defer func() { require.NoError(t, flag.Set("rapid.checks", before)) }()
	rapid.Check(t, func(rt *rapid.T) {
		r := &sequence{T: rt, clock: newClock(start), stored: map[string]map[int64]float64{}}
		r.dir = r.newDir()
		defer r.end()
		r.open()
		rt.Repeat(map[string]func(*rapid.T){
			"":                 r.check,
			"write live":       r.writeLive,
			"write late":       r.writeLate,
			"write older":      r.writeOlder,
			"wait":             r.wait,
			"repeat":           r.repeat,
			"cut":              r.cut,
			"cut all":          r.cutAll,
			"cut late samples": r.cutLate,
			"fail to cut":      r.failToCut,
			"map chunks":       func(*rapid.T) { r.db.mapAll() },
			"evict":            r.evict,
			"restart":          r.restart,
			"kill":             r.kill,
			"close when idle":  r.closeIdle,
			"expire":           r.expire,
			"fetch":            func(*rapid.T) { addCopy(r, r.db) },
			"roll back":        r.rollBack,
			"kill in a cut":    r.killInCut,
		})
	})
}

// sequence is one random run of operations, with the samples that it has stored.
type sequence struct {
	*rapid.T
	clock  *clock
	dir    string
	dirs   []string
	db     *DB
	saving func()                       // hook that is called before and after each write of the manifest
	stored map[string]map[int64]float64 // stored values by series name and timestamp
}

func (r *sequence) newDir() string {
	dir, err := os.MkdirTemp("", "sequence")
	require.NoError(r, err)
	r.dirs = append(r.dirs, dir)
	return dir
}

func (r *sequence) open() {
	r.db = New(Config{Dir: r.dir, MinFree: -1, Now: r.clock.now, savingManifest: func() {
		if r.saving != nil {
			r.saving()
		}
	}})
	r.db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(r, r.db.Open(r.Context()))
}

func (r *sequence) end() {
	_ = r.db.Close()
	for _, dir := range r.dirs {
		_ = os.RemoveAll(dir)
	}
}

// write stores samples of one series at ascending times.
func (r *sequence) write(name string, from, step int64, n int) {
	one := series{labels: metric(name)}
	for k := range int64(n) {
		one.samples = append(one.samples, sample{from + k*step, float64((from + k*step) % 1009)})
	}
	out := make([]Outcome, n)
	_, _, err := r.db.Append(r.Context(), acme, shareOf(one), rapid.Bool().Draw(r.T, "repeat"), false, out)
	if errors.Is(err, errOOOCutFailed) {
		r.Log("refused")
	} else {
		require.NoError(r, err)
	}
	if r.stored[name] == nil {
		r.stored[name] = map[int64]float64{}
	}
	for k, s := range one.samples {
		if out[k] == Stored {
			r.stored[name][s.t] = s.v
		} else if err == nil {
			r.Fatalf("%s at %d: outcome %v", name, s.t, out[k])
		}
	}
}

var sequenceSeries = rapid.SampledFrom([]string{"a", "b", "c"})

func (r *sequence) writeLive(rt *rapid.T) {
	n := rapid.IntRange(1, 300).Draw(rt, "samples")
	r.clock.advance(time.Duration(n) * time.Second)
	r.write(sequenceSeries.Draw(rt, "series"), r.clock.now().UnixMilli()-int64(n-1)*1000, 1000, n)
}

func (r *sequence) writeLate(rt *rapid.T) {
	age := rapid.IntRange(1, 7200).Draw(rt, "age in seconds")
	r.write(sequenceSeries.Draw(rt, "series"), r.clock.now().UnixMilli()-int64(age)*1000, 100, rapid.IntRange(1, 100).Draw(rt, "samples"))
}

func (r *sequence) writeOlder(rt *rapid.T) {
	age := rapid.IntRange(2, 30).Draw(rt, "age in hours")
	r.write(sequenceSeries.Draw(rt, "series"), r.clock.now().UnixMilli()-int64(age)*3600_000, 7000, rapid.IntRange(1, 40).Draw(rt, "samples"))
}

// repeat retries stored samples, which must change nothing, and then sends different values for the
// same timestamps.
func (r *sequence) repeat(rt *rapid.T) {
	name := sequenceSeries.Draw(rt, "series")
	times := slices.Sorted(maps.Keys(r.stored[name]))
	if len(times) == 0 {
		return
	}
	from := rapid.IntRange(0, len(times)-1).Draw(rt, "from")
	times = times[from:min(len(times), from+rapid.IntRange(1, 300).Draw(rt, "samples"))]
	for add, want := range []Outcome{Stored, Conflict} {
		one := series{labels: metric(name)}
		for _, at := range times {
			one.samples = append(one.samples, sample{at, r.stored[name][at] + float64(add)})
		}
		before := r.db.LateSamples()
		out := make([]Outcome, len(times))
		_, _, err := r.db.Append(r.Context(), acme, shareOf(one), true, false, out)
		require.NoError(r, err)
		for k, got := range out {
			if got != want {
				r.Fatalf("%s at %d: outcome %v, not %v", name, times[k], got, want)
			}
		}
		require.Equal(r, before, r.db.LateSamples())
	}
}

func (r *sequence) wait(rt *rapid.T) {
	r.clock.advance(time.Duration(rapid.IntRange(1, 300).Draw(rt, "minutes")) * time.Minute)
}

func (r *sequence) cut(*rapid.T) { r.db.cutDue(r.Context()) }

func (r *sequence) cutAll(*rapid.T) { require.NoError(r, r.db.Cut(r.Context(), acme)) }

func (r *sequence) cutLate(*rapid.T) { require.NoError(r, r.cutLateOnly()) }

func (r *sequence) cutLateOnly() error {
	tenant, err := r.db.find(acme)
	require.NoError(r, err)
	e := tenant.peek()
	if e == nil {
		return nil
	}
	defer tenant.release(e)
	e.cutting.Lock()
	defer e.cutting.Unlock()
	return e.cutOutOfOrder(r.Context())
}

// failToCut runs an out-of-order compaction that fails because a block is unreadable.
func (r *sequence) failToCut(*rapid.T) {
	if !exists(r.db.Path(acme)) {
		return
	}
	remove := unreadableBlock(r, r.db)
	_ = r.cutLateOnly()
	remove()
}

func (r *sequence) evict(rt *rapid.T) {
	odd := rapid.Uint64Range(0, 1).Draw(rt, "hashes")
	_, err := r.db.EvictMoved(r.Context(), acme, 0, func(hash uint64) bool { return hash%2 == odd })
	require.NoError(r, err)
}

func (r *sequence) restart(*rapid.T) {
	require.NoError(r, r.db.Close())
	r.open()
}

// kill simulates a process kill by continuing with a copy of the current files.
func (r *sequence) kill(*rapid.T) {
	old := r.db
	dir := r.newDir()
	require.NoError(r, os.CopyFS(dir, os.DirFS(r.dir)))
	require.NoError(r, old.Close())
	r.dir = dir
	r.open()
}

// killInCut simulates a kill during compaction, just before or after a manifest write.
func (r *sequence) killInCut(rt *rapid.T) {
	dir, left := r.newDir(), rapid.IntRange(1, 8).Draw(rt, "step")
	var err error
	r.saving = func() {
		if left--; left == 0 {
			err = os.CopyFS(dir, os.DirFS(r.dir))
		}
	}
	r.cutAll(rt)
	r.saving = nil
	require.NoError(r, errors.Join(err, r.db.Close()))
	if left <= 0 {
		r.dir = dir
	}
	r.open()
}

// expire runs a retention round that may delete blocks.
func (r *sequence) expire(rt *rapid.T) {
	keep := time.Duration(rapid.IntRange(1, 600).Draw(rt, "retention in minutes")) * time.Minute
	r.db.SetTenants([]Settings{{Key: acme, Retention: keep}}, nil)
	r.db.retainAll(r.Context())
	r.db.SetTenants([]Settings{{Key: acme}}, nil)
	for _, all := range r.stored {
		maps.DeleteFunc(all, func(at int64, _ float64) bool { return at < r.clock.now().Add(-keep).UnixMilli() })
	}
}

// rollBack simulates an older release without manifests that compacts the head and deletes blocks.
func (r *sequence) rollBack(rt *rapid.T) {
	require.NoError(r, r.db.Close())
	asOlderRelease(r, r.db.cfg, func() {
		r.open()
		r.cut(rt)
		r.expire(rt)
		require.NoError(r, r.db.Close())
	})
	r.open()
}

func (r *sequence) closeIdle(*rapid.T) {
	r.clock.advance(idleTimeout)
	r.db.retainAll(r.Context())
}

// check reads back all samples, and then only the samples from a random timestamp on, so that older
// blocks are skipped.
func (r *sequence) check(rt *rapid.T) {
	require.NoError(r, r.db.all()[0].files.check(math.MaxInt))
	require.Empty(r, r.db.Gaps().All())
	r.checkSince(math.MinInt64)
	if all := r.stored["a"]; len(all) > 0 {
		r.checkSince(rapid.SampledFrom(slices.Sorted(maps.Keys(all))).Draw(rt, "since"))
	}
}

func (r *sequence) checkSince(mint int64) {
	q, err := r.db.ChunkQuerier(acme, mint, math.MaxInt64)
	require.NoError(r, err)
	defer q.Close()
	set := q.Select(r.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	held := map[string]map[int64]float64{}
	for set.Next() {
		all := map[int64]float64{}
		held[set.At().Labels().Get(model.MetricNameLabel)] = all
		chunks := set.At().Iterator(nil)
		for chunks.Next() {
			it := chunks.At().Chunk.Iterator(nil)
			for it.Next() == chunkenc.ValFloat {
				at, v := it.At()
				all[at] = v
			}
		}
		require.NoError(r, chunks.Err())
	}
	require.NoError(r, set.Err())
	for name, all := range r.stored {
		missing := 0
		for at, v := range all {
			if got, ok := held[name][at]; at >= mint && (!ok || got != v) {
				missing++
			}
		}
		if missing > 0 {
			files, _ := filepath.Glob(filepath.Join(r.db.Path(acme), "chunks_head", "*"))
			r.Fatalf("%s lacks %d of %d samples; head files: %s", name, missing, len(all), fmt.Sprint(files))
		}
	}
}
