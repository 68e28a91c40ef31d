package repair

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Watermarks persists in a file how far this store has copied the epochs that it is assigned to
// copy. If the file is lost, the store no longer counts as a copy of any such epoch, and
// compares all of them again.
type Watermarks struct {
	file   string
	saving sync.Mutex
	saved  atomic.Pointer[assignments]
	resets atomic.Uint64
}

// assignments holds the progress of each copy assignment, keyed by the control state revision
// that created the assignment. A map is never modified once it has been published to readers.
type assignments map[uint64]assignment

// assignment is the progress of one copy assignment, a set of epochs that the leader has told
// this store to copy. Times are sample timestamps.
type assignment struct {
	// From is the watermark: every window from this time on has been fetched, except for Gaps.
	From int64 `json:"from"`
	// Advanced is when the watermark was last saved, in Unix milliseconds.
	Advanced int64 `json:"advanced"`
	// Gaps holds, by tenant key, the time ranges after From that could not be fetched completely.
	Gaps map[string]targetGaps `json:"gaps,omitempty"`
}

// targetGaps holds the periods that could not be fetched completely for one tenant.
type targetGaps struct {
	// Missing lists the periods that must be fetched again.
	Missing []tsdb.Gap `json:"missing,omitempty"`
	// Salvaged and PowerCut list the periods that are incomplete although all surviving samples
	// were fetched: Salvaged after a data loss that an operator accepted, PowerCut after a power
	// failure.
	Salvaged []tsdb.Gap `json:"salvaged,omitempty"`
	PowerCut []tsdb.Gap `json:"power_cut,omitempty"`
}

// finished is the watermark of a copy assignment that has fetched its entire time range.
const finished = -coverage.FarTime

// OpenWatermarks reads the watermarks from file. On failure it returns empty watermarks together
// with the error.
func OpenWatermarks(file string) (*Watermarks, error) {
	w, all := &Watermarks{file: file}, assignments{}
	w.saved.Store(&assignments{})
	if err := durable.ReadJSON(file, &all); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return w, fmt.Errorf("read copying progress: %w", err)
	}
	w.saved.Store(&all)
	return w, nil
}

func (w *Watermarks) all() assignments { return *w.saved.Load() }

// update saves a change to the watermarks and then publishes it to readers. The samples that the
// change covers must already be on disk.
func (w *Watermarks) update(change func(assignments)) error {
	w.saving.Lock()
	defer w.saving.Unlock()
	next := assignments{}
	for revision, a := range w.all() {
		next[revision] = assignment{a.From, a.Advanced, maps.Clone(a.Gaps)}
	}
	change(next)
	if err := durable.WriteJSON(w.file, next); err != nil {
		return fmt.Errorf("save copying progress: %w", err)
	}
	w.saved.Store(&next)
	return nil
}

// Reset discards the progress of the copy assignments that have advanced since the given time.
// It is used when the data directory was restored from a backup started at that time, which may be
// missing blocks that the watermarks cover.
func (w *Watermarks) Reset(since time.Time) error {
	return w.update(func(all assignments) {
		w.resets.Add(1)
		maps.DeleteFunc(all, func(_ uint64, a assignment) bool { return a.Advanced >= since.UnixMilli() })
	})
}

// of returns the progress of the copy assignment with the given revision, or the initial
// progress if it has not started.
func (all assignments) of(revision uint64) assignment {
	if a, ok := all[revision]; ok {
		return a
	}
	return assignment{From: coverage.FarTime}
}

// missing returns the periods of a window that still have to be fetched for a tenant.
func (a assignment) missing(k tsdb.Key, window ring.Period) (periods []ring.Period) {
	for _, g := range append([]tsdb.Gap{{Mint: finished, Maxt: a.From - 1}}, a.Gaps[k.String()].Missing...) {
		if p, ok := coverage.Intersect(window, ring.Period{Begin: g.Mint, End: g.Maxt}); ok {
			periods = append(periods, p)
		}
	}
	return periods
}

// incomplete reports whether any part of period p still has to be fetched for any tenant.
func (a assignment) incomplete(p ring.Period) bool {
	for _, gaps := range a.Gaps {
		if slices.ContainsFunc(gaps.Missing, func(g tsdb.Gap) bool { return p.Touches(ring.Period{Begin: g.Mint, End: g.Maxt}) }) {
			return true
		}
	}
	return p.Begin < a.From
}

// advance records that all samples from the start of the window on have been fetched.
func (all assignments) advance(revision uint64, window ring.Period) {
	a := all.of(revision)
	a.From, a.Advanced = min(a.From, window.Begin), time.Now().UnixMilli()
	for k, gaps := range a.Gaps {
		gaps.Missing = tsdb.SubtractGap(gaps.Missing, tsdb.Gap{Mint: window.Begin, Maxt: window.End})
		a.Gaps[k] = gaps
		if len(gaps.Missing)+len(gaps.Salvaged)+len(gaps.PowerCut) == 0 {
			delete(a.Gaps, k)
		}
	}
	all[revision] = a
}

// addFault records a period that could not be fetched completely for a tenant.
func (all assignments) addFault(f fault) {
	a := all.of(f.revision)
	if a.Gaps == nil {
		a.Gaps = map[string]targetGaps{}
	}
	gaps := a.Gaps[f.key.String()]
	var list *[]tsdb.Gap
	switch f.verdict {
	case coverage.PowerCut:
		list = &gaps.PowerCut
	case coverage.Accepted:
		list = &gaps.Salvaged
	default:
		list = &gaps.Missing
	}
	*list = tsdb.AddGap(*list, tsdb.Gap{Mint: f.period.Begin, Maxt: f.period.End})
	a.Gaps[f.key.String()], all[f.revision] = gaps, a
}

// each calls f for each incomplete time range, with the coverage.Level that describes why it is
// incomplete.
func (g targetGaps) each(f func(tsdb.Gap, coverage.Level)) {
	for _, one := range g.Missing {
		f(one, coverage.Damaged)
	}
	for _, one := range g.Salvaged {
		f(one, coverage.Salvaged)
	}
	for _, one := range g.PowerCut {
		f(one, coverage.Fetched)
	}
}

// Answer returns a tenant's watermarks for inclusion in a read response. It must be called before
// the read opens the tenant.
func (w *Watermarks) Answer(k tsdb.Key) (out []*peerpb.TenantWatermark) {
	for revision, a := range w.all() {
		one := &peerpb.TenantWatermark{Revision: revision}
		if a.From > finished {
			one.Gaps = []*peerpb.Interval{{MinTime: finished, MaxTime: a.From - 1}}
		}
		a.Gaps[k.String()].each(func(g tsdb.Gap, level coverage.Level) {
			one.Gaps = append(one.Gaps, &peerpb.Interval{MinTime: g.Mint, MaxTime: g.Maxt, Salvaged: level == coverage.Salvaged, Fetched: level == coverage.Fetched})
		})
		out = append(out, one)
	}
	return out
}

// report returns the watermarks for a heartbeat. now is in Unix milliseconds.
func (all assignments) report(st *state.State, now int64) (out []*clusterpb.Watermark) {
	parts := 0 // each copy assignment's incomplete ranges get 1/parts of the heartbeat space for the store's own losses, so half in total
	for _, a := range all {
		if len(a.Gaps) > 0 {
			parts += 2
		}
	}
	for _, revision := range slices.Sorted(maps.Keys(all)) {
		a, one := all[revision], &clusterpb.Watermark{Revision: revision}
		if a.From > finished {
			one.FromMs = &a.From
		}
		if len(a.Gaps) > 0 {
			one.Gaps = coverage.ReportPart(st, now, parts, func(t *clusterpb.Tenant) (gaps []coverage.Gap) {
				a.Gaps[keyOf(t).String()].each(func(g tsdb.Gap, level coverage.Level) {
					gaps = append(gaps, coverage.Gap{Period: ring.Period{Begin: g.Mint, End: g.Maxt}, Level: level})
				})
				return gaps
			})
		}
		out = append(out, one)
	}
	return out
}

func keyOf(t *clusterpb.Tenant) tsdb.Key {
	return tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}
}
