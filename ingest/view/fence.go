package view

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Fence ensures that when this node announces revision R of the cluster state, that is, reports it
// in its heartbeat, no share admitted under an older revision is still being stored. A share keeps
// the revision under which it was admitted until it is done. New shares are admitted under the
// newest revision, so steady load never delays an announcement; only a hanging share does.
//
//	view       40 ──────────▶ 41 ──────────▶ 42
//	shares     a─────────────────┐  b────┐      a was admitted at 40, b at 41
//	announced  40 ·············│ 41 ···│ 42   41 after a has ended, 42 after b
type Fence struct {
	view atomic.Pointer[View]

	mu      sync.Mutex
	changed chan struct{} // closed when the view changes
	// revisions counts the shares being stored per revision, oldest first. The last entry
	// is for the current view of the cluster, and the earlier entries are kept until their shares
	// are done.
	revisions []*revisionShares

	// previous holds the views of the cluster from before recent slot changes, oldest
	// first.
	previous []*previousView
	// previousFor is how long this node keeps routing writes with the old slot table after a
	// change; 0 makes it switch immediately.
	previousFor time.Duration
	announce    func() // called when this node may have a newer revision to report in its heartbeat

	waits *prometheus.HistogramVec
}

// revisionShares counts the shares that passed the fence at one revision of the cluster state and are
// still being stored.
type revisionShares struct {
	revision uint64
	shares   int
}

// NewFence returns a fence that has no view of the cluster yet. The announce callback is called
// when this node may have a newer revision to report in its heartbeat. reg may be nil.
func NewFence(previousFor time.Duration, announce func(), reg prometheus.Registerer) *Fence {
	return &Fence{
		changed: make(chan struct{}), previousFor: previousFor, announce: announce,
		waits: promauto.With(reg).NewHistogramVec(prometheus.HistogramOpts{
			Name: "muster_ingest_waits_seconds", Help: "Time that writes waited for this node to see a newer control state: for the revision that a replicated write needs, or for the slot table with which to reroute stale series.",
			Buckets: []float64{.001, .005, .01, .025, .05, .1, .25, .5, 1},
		}, []string{"for"}),
	}
}

// Waited records how long a share or write has waited for this node to see a newer cluster state.
// The first argument is the value of the metric's "for" label.
func (f *Fence) Waited(what string, since time.Time) {
	f.waits.WithLabelValues(what).Observe(time.Since(since).Seconds())
}

// Latest returns the newest view; nil if there is none yet.
func (f *Fence) Latest() *View { return f.view.Load() }

// Set makes v the current view, unless v is older than the current view.
func (f *Fence) Set(v *View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.view.Load()
	if old != nil && v.Revision < old.Revision {
		return
	}
	f.keepPrevious(old, v)
	f.view.Store(v)
	if old == nil || v.Revision > old.Revision {
		f.revisions = append(f.revisions, &revisionShares{revision: v.Revision})
		f.dropFinished()
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// admitNewest registers a share as in progress under the newest view of the cluster, and returns that
// view and its counter of shares, or nil if there is no view yet. The caller holds f.mu, so the view
// cannot change in between.
func (f *Fence) admitNewest() (*View, *revisionShares) {
	if len(f.revisions) == 0 {
		return nil, nil
	}
	e := f.revisions[len(f.revisions)-1]
	e.shares++
	return f.view.Load(), e
}

// Leave records that an admitted share has been stored or refused. Call it even if the coordinator
// has stopped waiting.
func (f *Fence) Leave(e *revisionShares) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.shares--
	f.dropFinished()
}

// dropFinished removes the counters of the oldest revisions, up to the first revision that still has a
// share in progress. The newest revision's counter is always kept.
func (f *Fence) dropFinished() {
	n := 0
	for n < len(f.revisions)-1 && f.revisions[n].shares == 0 {
		n++
	}
	f.revisions = append(f.revisions[:0], f.revisions[n:]...)
}

// Announced returns the revision that this node may report in its heartbeats: the newest revision
// for which all shares admitted under older revisions are done. It returns 0 before the first call
// of Set.
func (f *Fence) Announced() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.revisions) == 0 {
		return 0
	}
	return f.revisions[0].revision
}

// Watch returns the current view and a channel that is closed when the next view arrives.
func (f *Fence) Watch() (*View, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.view.Load(), f.changed
}

// Await waits up to d for a view of the cluster that satisfies the given condition, and reports
// whether one was found.
func (f *Fence) Await(ctx context.Context, d time.Duration, ok func(*View) bool) bool {
	v, changed := f.Watch()
	if v != nil && ok(v) {
		return true
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-changed:
		case <-timer.C:
			return false
		case <-ctx.Done():
			return false
		}
		if v, changed = f.Watch(); ok(v) {
			return true
		}
	}
}
