package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// Backfiller copies the closed epochs of which this store is a target, the newest window first.
//
// A window's watermark is saved after its blocks. After a crash the window is compared again, and only
// what is still missing is fetched.
type Backfiller struct {
	h    *Healer // has a progress of its own
	wake timing.Notifier

	// After a pass that left samples missing, the next one waits until retry, or until situation changes.
	retry     time.Time
	pause     time.Duration
	situation string

	mu       sync.Mutex
	reported struct {
		of   *assignments
		in   *state.State
		list []*clusterpb.Watermark
	}
}

// NewBackfiller makes a backfiller. It reaches the other members as the node's healer does.
func NewBackfiller(own *Healer) *Backfiller {
	b := &Backfiller{h: &Healer{cfg: own.cfg, met: own.met, silence: own.silence}, wake: timing.NewNotifier()}
	b.h.checkSpace = func() error { return checkSpace(filepath.Dir(own.cfg.File)) }
	auto := promauto.With(own.cfg.Reg)
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_backfill_progress_ratio", Help: "Part of this node's running backfill that is done; 1 if none is running.",
	}, func() float64 {
		if r := b.Progress(); r.GetMinutes() > 0 {
			return float64(r.GetDoneMinutes()) / float64(r.GetMinutes())
		}
		return 1
	})
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_backfill_remaining_seconds", Help: "Estimated time until this node has finished its backfill; 0 if none is running or there is no estimate.",
	}, func() float64 { return (time.Duration(b.Progress().GetLeftMs()) * time.Millisecond).Seconds() })
	return b
}

// Progress is how far the running backfill is; nil if there is none.
func (b *Backfiller) Progress() *clusterpb.Repair { return b.h.Progress() }

// Watermarks returns the watermarks for a heartbeat.
func (b *Backfiller) Watermarks() []*clusterpb.Watermark {
	b.mu.Lock()
	defer b.mu.Unlock()
	cfg, last := &b.h.cfg, &b.reported
	if all, st := cfg.Watermarks.saved.Load(), cfg.State(); all != last.of || st != last.in {
		last.of, last.in, last.list = all, st, all.report(st, cfg.EarliestTime().UnixMilli())
	}
	return last.list
}

// Wake makes the backfiller look for new assignments soon. It never blocks.
func (b *Backfiller) Wake() { b.wake.Notify() }

// awaitAnnouncements waits up to two seconds for the sources to announce the epochs that were just
// closed. An earlier pass would fail, and have to be repeated.
func (b *Backfiller) awaitAnnouncements(ctx context.Context) {
	for range 20 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
		if !slices.Contains(slices.Collect(maps.Values(announcedNodes(b.h.cfg.State(), b.h.cfg.Health()))), false) {
			return
		}
	}
}

// Run works until ctx ends.
func (b *Backfiller) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(b.h.cfg.Every):
		case <-b.wake:
			b.awaitAnnouncements(ctx)
		}
		if ctx.Err() == nil && b.h.cfg.Ready() {
			b.round(ctx)
		}
	}
}

// round makes a pass, unless the last one has failed and nothing has changed since.
func (b *Backfiller) round(ctx context.Context) {
	h, st, began := b.h, b.h.cfg.State(), time.Now()
	assigned := h.assigned(st)
	if situation := b.situationOf(st, assigned); situation != b.situation {
		b.situation, b.pause = situation, 0
	} else if began.Before(b.retry) {
		return
	}
	err := b.pass(ctx, st, assigned)
	if b.retry = began; err == nil || ctx.Err() != nil {
		return
	}
	// A pass compares every window that is missing, so it may take a tenth of the time at most.
	b.pause = min(max(2*b.pause, h.cfg.Every), retryGap)
	if errors.Is(err, errLittleSpace) {
		b.pause = min(b.pause, longestPause)
	}
	b.retry = time.Now().Add(max(b.pause, min(10*time.Since(began), retryGap)))
	h.met.failures.Inc()
	h.progress.holdUp(err)
	h.cfg.Log.Warn("the backfill is not complete, and is tried again", "pause", b.pause, "err", err)
}

// assigned returns the latest time that a sample may have, for each assignment of this store.
func (h *Healer) assigned(st *state.State) map[uint64]int64 {
	all, self, reach := map[uint64]int64{}, h.self(st), st.Reach()
	for _, r := range st.AllRings() {
		for s := range r.Table.Spans() {
			if revision := s.Assigned(self); revision != 0 {
				all[revision] = max(all[revision], reach(s.Written).End)
			}
		}
	}
	return all
}

// situationOf describes all that may let another pass get further.
func (b *Backfiller) situationOf(st *state.State, assigned map[uint64]int64) string {
	if len(assigned) == 0 {
		return ""
	}
	healths := b.h.cfg.Health()
	text := fmt.Sprint(assigned, b.h.peers(st), announcedNodes(st, healths), st.Cluster().GetAcceptedLosses())
	for _, h := range healths {
		r := h.GetReport()
		text += fmt.Sprint(r.GetReplaying(), len(r.GetGaps()), len(r.GetClosedTenants()), len(r.GetKeptStores()))
	}
	return text
}

// pass fetches every window that an assignment lacks. It ends early if the assignments change, so that the
// next pass compares the remaining windows once for all of them.
func (b *Backfiller) pass(ctx context.Context, st *state.State, assigned map[uint64]int64) error {
	h, marks := b.h, b.h.cfg.Watermarks
	if err := b.forgetExpired(st, assigned); err != nil {
		return err
	}
	oldest, resets := b.oldestSample(st), marks.resets.Load()
	windows := b.missingWindows(assigned, oldest)
	if len(windows) == 0 || !state.Eligible(st.Holder(h.self(st))) {
		h.progress.end()
		return nil
	}
	began, minutes, hanging := time.Now(), int(h.cfg.Window/time.Minute), map[string]bool{}
	first, tried := firstSample(st, began.UnixMilli()), coverage.FarTime
	var incomplete error
	for i := 0; i < len(windows); i++ {
		w := windows[i]
		if now := began.UnixMilli(); i == 0 || w.Begin <= now && windows[i-1].Begin > now { // the future says nothing about the speed
			expected := slices.IndexFunc(append(windows[i:len(windows):len(windows)], ring.Period{End: finished}), func(w ring.Period) bool { return w.End < first })
			h.progress.begin(max(expected, 1) * minutes)
		}
		if st = h.cfg.State(); !state.Eligible(st.Holder(h.self(st))) || !maps.Equal(assigned, h.assigned(st)) {
			return nil
		}
		var faults []fault
		var failed error
		unexpected, done := w.End < first, false
		if unexpected && w.End < tried {
			// Windows before the cluster's creation are nearly always empty, so many are compared at once. If that
			// fails, they may be too large for one request, and are compared one by one.
			last := min(i+max(maxMinutes/minutes, 1), len(windows)) - 1
			tried = windows[last].Begin
			if left, _ := b.fetch(ctx, st, assigned, ring.Period{Begin: tried, End: w.End}, maps.Clone(hanging)); len(left) == 0 {
				w.Begin, i, done = tried, last, true
			}
		}
		if !done {
			faults, failed = b.fetch(ctx, st, assigned, w, hanging)
		}
		if ctx.Err() != nil || errors.Is(failed, errLittleSpace) {
			return cmp.Or(ctx.Err(), failed)
		}
		if w.Begin <= oldest {
			w.Begin = finished
		}
		if err := h.recordFaults(faults, resets, func(all assignments) {
			for revision := range assigned {
				all.advance(revision, w)
			}
		}); err != nil {
			return err
		}
		if faults = slices.DeleteFunc(faults, func(f fault) bool { return f.verdict < coverage.Unavailable }); len(faults) > 0 {
			incomplete = cmp.Or(incomplete, faultError(faults, failed))
		} else if !unexpected {
			h.progress.step(minutes)
		}
	}
	if incomplete == nil {
		h.cfg.Log.Info("backfill finished", "samples", h.Progress().GetSamples(), "took", time.Since(began).Round(time.Millisecond))
		h.progress.end()
	}
	return incomplete
}

// fetch fetches the samples of a period that the assignments lack.
func (b *Backfiller) fetch(ctx context.Context, st *state.State, assigned map[uint64]int64, p ring.Period, hanging map[string]bool) ([]fault, error) {
	marks, self := b.h.cfg.Watermarks.all(), b.h.self(st)
	return b.h.fetchFromHolders(ctx, st, p, hanging, func(k tsdb.Key, s *ring.Span) []ring.Period {
		if _, ok := assigned[s.Assigned(self)]; !ok {
			return nil
		}
		return marks.of(s.Assigned(self)).missing(k, p)
	})
}

// recordFaults saves a change of the watermarks, and the faults of this store as a target. It saves
// nothing if the watermarks were reset after the caller has counted their resets.
func (h *Healer) recordFaults(faults []fault, resets uint64, change func(assignments)) error {
	// The store has fetched only what it lacked, so the watermark also speaks of samples in its logs.
	if err := h.cfg.Data.SyncLogs(); err != nil {
		return err
	}
	return h.cfg.Watermarks.update(func(all assignments) {
		if h.cfg.Watermarks.resets.Load() != resets {
			return
		}
		change(all)
		for _, f := range faults {
			if f.revision != 0 {
				all.addFault(f)
			}
		}
	})
}

// missingWindows returns the windows that an assignment lacks, the newest first. The oldest window
// also stands for the time before it.
func (b *Backfiller) missingWindows(assigned map[uint64]int64, oldest int64) []ring.Period {
	all, newest := b.h.cfg.Watermarks.all(), finished
	for revision, end := range assigned {
		if all.of(revision).lacks(coverage.Always) {
			newest = max(newest, end)
		}
	}
	if newest == finished {
		return nil
	}
	return slices.DeleteFunc(b.h.windowsOf(ring.Period{Begin: oldest, End: max(newest, oldest)}), func(w ring.Period) bool {
		if w.Begin <= oldest {
			w.Begin = finished
		}
		for revision := range assigned {
			if all.of(revision).lacks(w) {
				return false
			}
		}
		return true
	})
}

// firstSample returns the earliest time that a sample may have by the recorded creation of the cluster.
func firstSample(st *state.State, now int64) int64 {
	return max(st.Reach()(ring.Period{Begin: min(st.Cluster().GetCreatedMs(), now), End: now}).Begin, 0)
}

// oldestSample returns the earliest time of a sample that has not expired, in Unix milliseconds. Before a
// store departs, the time of the cluster's creation is not trusted, because the clock may have been ahead.
func (b *Backfiller) oldestSample(st *state.State) int64 {
	now := b.h.cfg.EarliestTime().UnixMilli()
	switch {
	case st.RetainsForever():
		return firstSample(st, now)
	case slices.ContainsFunc(st.Stores(), func(s *clusterpb.Store) bool { return isDeparting(st, ring.Store(s.GetNumber())) }):
		return max(now-st.LongestRetention(), 0)
	default:
		return max(now-st.LongestRetention(), firstSample(st, now))
	}
}

// forgetExpired drops the assignments whose epochs have expired.
func (b *Backfiller) forgetExpired(st *state.State, assigned map[uint64]int64) error {
	expired := func(revision uint64) bool {
		_, ok := assigned[revision]
		return !ok && revision <= st.Revision()
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(b.h.cfg.Watermarks.all())), expired) {
		return nil
	}
	return b.h.cfg.Watermarks.update(func(all assignments) {
		maps.DeleteFunc(all, func(revision uint64, _ assignment) bool { return expired(revision) })
	})
}

// A backfill leaves reservePercent of the disk to live writes, but no more than maxReserve.
const (
	reservePercent = 15
	maxReserve     = 5 << 30
)

var errLittleSpace = errors.New("the backfill pauses, because too little disk space is free")

func checkSpace(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("free space of %s: %w", dir, err)
	}
	return checkReserve(int64(fs.Bavail)*fs.Bsize, int64(fs.Blocks)*fs.Bsize)
}

// checkReserve judges the free bytes of a disk.
func checkReserve(free, size int64) error {
	if reserve := min(size/100*reservePercent, maxReserve); free < reserve {
		return fmt.Errorf("%w: %d MiB, and it needs more than %d MiB; enlarge the disk or shorten a retention", errLittleSpace, free>>20, reserve>>20)
	}
	return nil
}
