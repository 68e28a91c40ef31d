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

// Copier copies to this store the closed epochs that the leader has assigned to it, one block
// time range (window) at a time, newest first.
//
// A window's watermark is saved after its blocks. After a crash the window is compared again, and
// only the samples that are still missing are fetched.
type Copier struct {
	fetcher
	wake timing.Notifier

	// After an incomplete copy pass, the next pass waits until retryAt, or until the cluster
	// changes in a way that might let it succeed (see fingerprintOf).
	retryAt     time.Time
	backoff     time.Duration
	fingerprint string

	mu       sync.Mutex
	reported struct {
		of   *assignments
		in   *state.State
		list []*clusterpb.Watermark
	}
}

// NewCopier returns a Copier that shares the configuration and metrics of the node's
// Healer.
func NewCopier(healer *Healer) *Copier {
	b := &Copier{fetcher: fetcher{cfg: healer.cfg, metrics: healer.metrics, recvTimeout: healer.recvTimeout}, wake: timing.NewNotifier()}
	b.checkSpace = func() error { return checkSpace(filepath.Dir(healer.cfg.File), healer.cfg.KeepFree) }
	auto := promauto.With(healer.cfg.Reg)
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_backfill_progress_ratio", Help: "Completed fraction of this node's copying of older samples; 1 if it is not copying.",
	}, func() float64 {
		if r := b.Progress(); r.GetMinutes() > 0 {
			return float64(r.GetDoneMinutes()) / float64(r.GetMinutes())
		}
		return 1
	})
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_backfill_remaining_seconds", Help: "Estimated time until this node has finished copying older samples; 0 if it is not copying or has no estimate.",
	}, func() float64 { return (time.Duration(b.Progress().GetLeftMs()) * time.Millisecond).Seconds() })
	return b
}

// Watermarks returns this store's watermarks in the form that heartbeats carry.
func (b *Copier) Watermarks() []*clusterpb.Watermark {
	b.mu.Lock()
	defer b.mu.Unlock()
	cfg, last := &b.cfg, &b.reported
	if all, st := cfg.Watermarks.saved.Load(), cfg.State(); all != last.of || st != last.in {
		last.of, last.in, last.list = all, st, all.report(st, cfg.EarliestTime().UnixMilli())
	}
	return last.list
}

// Wake triggers an early check for new copy assignments. It never blocks.
func (b *Copier) Wake() { b.wake.Notify() }

// awaitAnnouncements waits up to two seconds for the source nodes to report in their heartbeats
// that they have stopped writing to the newly closed epochs. A copy pass that started earlier
// would fail and have to be repeated.
func (b *Copier) awaitAnnouncements(ctx context.Context) {
	for range 20 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
		if !slices.Contains(slices.Collect(maps.Values(announcedNodes(b.cfg.State(), b.cfg.Health()))), false) {
			return
		}
	}
}

// Run runs copy passes until ctx is canceled.
func (b *Copier) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(b.cfg.Every):
		case <-b.wake:
			b.awaitAnnouncements(ctx)
		}
		if ctx.Err() == nil && b.cfg.Ready() {
			b.round(ctx)
		}
	}
}

// round runs one copy pass, unless it is backing off after a failed pass and the cluster has
// not changed since.
func (b *Copier) round(ctx context.Context) {
	h, st, start := &b.fetcher, b.cfg.State(), time.Now()
	assigned, oldest := h.assigned(st), b.oldestSample(st)
	if fingerprint := b.fingerprintOf(st, assigned); fingerprint != b.fingerprint {
		b.fingerprint, b.backoff = fingerprint, 0
	} else if start.Before(b.retryAt) {
		return
	}
	windowsLeft := func() int { return len(b.missingWindows(assigned, oldest)) }
	before := windowsLeft()
	err := b.pass(ctx, st, assigned)
	b.retryAt = start
	if err == nil || ctx.Err() != nil {
		return
	}
	// A copy pass compares every time window that is not copied yet, which is expensive. A first
	// failure, or one in a pass that completed a window, may be due to a source's restart. After any
	// other failure, back off for at least ten times the duration of the pass.
	least, most := time.Duration(0), gapBackoff
	if windowsLeft() < before {
		b.backoff = 0
	} else if b.backoff > 0 {
		least = 10 * time.Since(start)
	}
	if errors.Is(err, errLowDiskSpace) {
		most = maxBackoff
	}
	b.backoff = min(max(2*b.backoff, h.cfg.Every), most)
	pause := min(max(b.backoff, least), most)
	b.retryAt = time.Now().Add(pause)
	h.metrics.failures.Inc()
	h.progress.setError(err)
	h.cfg.Log.Warn("copying incomplete, retrying", "pause", pause.Round(time.Millisecond), "err", err)
}

// assigned returns this store's copy assignments. Each is keyed by the control state revision
// that created it, and maps to the latest sample timestamp that its epochs can contain.
func (h *fetcher) assigned(st *state.State) map[uint64]int64 {
	all, self, reach := map[uint64]int64{}, h.self(st), st.Reach()
	for _, r := range st.AllRings() {
		for s := range r.Table.SpansWithTargets() {
			if revision := s.Assigned(self); revision != 0 {
				all[revision] = max(all[revision], reach(s.Written).End)
			}
		}
	}
	return all
}

// fingerprintOf returns a string that changes whenever the cluster changes in a way that might let
// a failed copy pass succeed.
func (b *Copier) fingerprintOf(st *state.State, assigned map[uint64]int64) string {
	if len(assigned) == 0 {
		return ""
	}
	healths := b.cfg.Health()
	text := fmt.Sprint(assigned, b.peers(st), announcedNodes(st, healths), st.Cluster().GetAcceptedLosses())
	for _, h := range healths {
		r := h.GetReport()
		text += fmt.Sprint(r.GetReplaying(), len(r.GetGaps()), len(r.GetClosedTenants()), len(r.GetKeptStores()))
	}
	return text
}

// pass fetches every time window that any of this store's copy assignments has not copied yet.
// It returns early if the assignments change, so that the next pass compares the remaining windows
// once for all assignments.
func (b *Copier) pass(ctx context.Context, st *state.State, assigned map[uint64]int64) error {
	h, marks := &b.fetcher, b.cfg.Watermarks
	if err := b.forgetExpired(st, assigned); err != nil {
		return err
	}
	if len(assigned) > 0 {
		h.cfg.Health() // updates EarliestTime; see holdExpiry
	}
	oldest, resets := b.oldestSample(st), marks.resets.Load()
	windows := b.missingWindows(assigned, oldest)
	if len(windows) == 0 || !state.Eligible(st.Holder(h.self(st))) {
		h.progress.end()
		return nil
	}
	start, minutes, timedOut := time.Now(), int(h.cfg.Window/time.Minute), map[string]bool{}
	first, batchStart := firstSample(st, start.UnixMilli()), coverage.FarTime
	var incomplete error
	for i := 0; i < len(windows); i++ {
		w := windows[i]
		if now := start.UnixMilli(); i == 0 || w.Begin <= now && windows[i-1].Begin > now { // windows in the future are empty and would distort the time estimate
			expected := slices.IndexFunc(append(windows[i:len(windows):len(windows)], ring.Period{End: finished}), func(w ring.Period) bool { return w.End < first })
			h.progress.begin(max(expected, 1) * minutes)
		}
		if st = h.cfg.State(); !state.Eligible(st.Holder(h.self(st))) || !maps.Equal(assigned, h.assigned(st)) {
			return nil
		}
		var faults []fault
		var failed error
		beforeCreation, done := w.End < first, false
		if beforeCreation && w.End < batchStart {
			// Windows before the cluster's creation are nearly always empty, so compare many in one
			// request. If that fails, the request may have been too large, so fall back to one
			// window at a time.
			last := min(i+max(maxMinutes/minutes, 1), len(windows)) - 1
			batchStart = windows[last].Begin
			if batchFaults, _ := b.fetch(ctx, st, assigned, ring.Period{Begin: batchStart, End: w.End}, maps.Clone(timedOut)); len(batchFaults) == 0 {
				w.Begin, i, done = batchStart, last, true
			}
		}
		if !done {
			faults, failed = b.fetch(ctx, st, assigned, w, timedOut)
		}
		if ctx.Err() != nil || errors.Is(failed, errLowDiskSpace) {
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
		} else if !beforeCreation {
			h.progress.step(minutes)
		}
	}
	if incomplete == nil {
		h.cfg.Log.Info("copying finished", "samples", h.Progress().GetSamples(), "took", time.Since(start).Round(time.Millisecond))
		h.progress.end()
	}
	return incomplete
}

// fetch copies from other stores the samples in period p that the given copy assignments have
// not copied yet.
func (b *Copier) fetch(ctx context.Context, st *state.State, assigned map[uint64]int64, p ring.Period, timedOut map[string]bool) ([]fault, error) {
	if b.cfg.MakeRoom != nil {
		b.cfg.MakeRoom(ctx, maxReserve)
	}
	marks, self := b.cfg.Watermarks.all(), b.self(st)
	return b.fetchFromHolders(ctx, st, p, timedOut, func(k tsdb.Key, s *ring.Span) []ring.Period {
		if _, ok := assigned[s.Assigned(self)]; !ok {
			return nil
		}
		return marks.of(s.Assigned(self)).missing(k, p)
	})
}

// recordFaults applies the change function to the watermarks, adds the time ranges that could
// not be copied completely (faults), and saves the result. The resets argument is the value of
// Watermarks.resets that the caller read earlier; if the watermarks have been reset since, nothing is
// changed.
func (h *fetcher) recordFaults(faults []fault, resets uint64, change func(assignments)) error {
	// The store fetched only the samples that it was missing, so the watermark also relies on samples that
	// were already in its WALs. Sync the WALs before saving the watermark.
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

// missingWindows returns the block time ranges that at least one copy assignment has not copied
// yet, newest first. The oldest range also represents all earlier time.
func (b *Copier) missingWindows(assigned map[uint64]int64, oldest int64) []ring.Period {
	all, newest := b.cfg.Watermarks.all(), finished
	for revision, end := range assigned {
		if all.of(revision).incomplete(coverage.Always) {
			newest = max(newest, end)
		}
	}
	if newest == finished {
		return nil
	}
	return slices.DeleteFunc(b.windowsOf(ring.Period{Begin: oldest, End: max(newest, oldest)}), func(w ring.Period) bool {
		if w.Begin <= oldest {
			w.Begin = finished
		}
		for revision := range assigned {
			if all.of(revision).incomplete(w) {
				return false
			}
		}
		return true
	})
}

// firstSample returns the earliest possible sample timestamp, based on the cluster's recorded
// creation time.
func firstSample(st *state.State, now int64) int64 {
	return max(st.Reach()(ring.Period{Begin: min(st.Cluster().GetCreatedMs(), now), End: now}).Begin, 0)
}

// oldestSample returns the earliest possible timestamp of an unexpired sample, in Unix
// milliseconds. While a store is being removed from the cluster, the cluster's creation time is not
// used as a bound, because the clock may have been ahead when that time was recorded.
func (b *Copier) oldestSample(st *state.State) int64 {
	now := b.cfg.EarliestTime().UnixMilli()
	switch {
	case st.RetainsForever():
		return firstSample(st, now)
	case slices.ContainsFunc(st.Stores(), func(s *clusterpb.Store) bool { return isDeparting(st, ring.Store(s.GetNumber())) }):
		return max(now-st.LongestRetention(), 0)
	default:
		return max(now-st.LongestRetention(), firstSample(st, now))
	}
}

// forgetExpired deletes the watermarks of assignments whose epochs have expired.
func (b *Copier) forgetExpired(st *state.State, assigned map[uint64]int64) error {
	expired := func(revision uint64) bool {
		_, ok := assigned[revision]
		return !ok && revision <= st.Revision()
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(b.cfg.Watermarks.all())), expired) {
		return nil
	}
	return b.cfg.Watermarks.update(func(all assignments) {
		maps.DeleteFunc(all, func(revision uint64, _ assignment) bool { return expired(revision) })
	})
}

// Copying leaves reservePercent of the disk, but at most maxReserve bytes, free for live writes.
const (
	reservePercent = 15
	maxReserve     = 5 << 30
)

var errLowDiskSpace = errors.New("copying paused because of low disk space")

// checkSpace applies checkReserve to the disk of a directory.
func checkSpace(dir string, keepFree func(int64)) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("check free space in %s: %w", dir, err)
	}
	size := uint64(fs.Bsize) // the type of Statfs_t.Bsize differs between operating systems
	return checkReserve(int64(fs.Bavail*size), int64(fs.Blocks*size), keepFree)
}

// checkReserve returns errLowDiskSpace if a disk of the given size has fewer free bytes than the
// reserve for live writes. It then passes the reserve to keepFree, which may be nil.
func checkReserve(free, size int64, keepFree func(int64)) error {
	if reserve := min(size/100*reservePercent, maxReserve); free < reserve {
		if keepFree != nil {
			keepFree(reserve)
		}
		return fmt.Errorf("%w: %d MiB free, more than %d MiB required; enlarge the disk or shorten a tenant's retention", errLowDiskSpace, free>>20, reserve>>20)
	}
	return nil
}
