package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

const (
	// gapPart is how much of a gap is compared at a time, the newest part first. What was missed
	// lately does not wait until months are compared.
	gapPart = 24 * time.Hour
	// retryGap is how long a gap rests for each of its parts, if it could not be ended, because
	// too few other replicas are whole. It rests no longer when another one is back, and less if one
	// has failed.
	retryGap = time.Hour
)

// comparedGap is what was done for a gap.
type comparedGap struct {
	parts    int
	since    int64     // what was written from this time on was compared; 0: nothing
	peers    []peer    // who was there when that began
	rests    time.Time // until then
	failed   bool      // a replica answered with an error
	failures int       // how often that was so
	// added is Gaps.Added, and backfills are this store's assignments and the accepted losses, when that began.
	added     uint64
	backfills string
	// unsettled says that a part could not be fetched again in an epoch of which this store is a target.
	unsettled bool
}

// rest begins the pause after all parts of a gap were compared.
func (c comparedGap) rest(now time.Time, every time.Duration) comparedGap {
	pause := time.Duration(c.parts) * retryGap
	if c.failed {
		c.failures++
		pause = min(pause, every<<min(c.failures, 16))
	}
	return comparedGap{peers: c.peers, backfills: c.backfills, rests: now.Add(pause), failures: c.failures}
}

// fillGaps fetches what this store has lost, and ends the gap if it has everything again. Without
// enough whole replicas it stays declared: what all of them have lost, nobody can prove to be here.
func (h *Healer) fillGaps(ctx context.Context) error {
	added := h.cfg.Data.Gaps().Added()
	st, now, gaps := h.cfg.State(), time.Now(), h.cfg.Data.Gaps().All()
	maps.DeleteFunc(h.tried, func(g tsdb.Interval, _ comparedGap) bool { return !slices.Contains(gaps, g) })
	if gaps = slices.DeleteFunc(gaps, func(g tsdb.Interval) bool { return g.Fetched }); len(gaps) == 0 {
		return nil
	}
	peers, backfills := h.peers(st), fmt.Sprint(h.assigned(st), st.Cluster().GetAcceptedLosses())
	for _, g := range gaps {
		done, filled := h.tried[g], tsdb.Interval{Maxt: g.Maxt}
		if slices.ContainsFunc(peers, func(p peer) bool { return !slices.Contains(done.peers, p) }) || hidesTargets(g) && backfills != done.backfills {
			done = comparedGap{}
		}
		if now.Before(done.rests) {
			continue
		}
		if done.parts == 0 {
			done.peers, done.backfills, done.added = peers, backfills, added
		} else {
			filled.Maxt = done.since - 1
		}
		oldest := max(g.Mint, oldestGap(st, now))
		var err error
		if filled.Mint = max(oldest, filled.Maxt-gapPart.Milliseconds()); filled.Mint > filled.Maxt {
			h.tried[g], err = done.rest(now, h.cfg.Every), h.markRefetched(st, g, done)
		} else if err = h.fillNextPart(ctx, st, filled, added, &done); err == nil {
			h.tried[g] = done
		}
		if errors.Is(err, tsdb.ErrGapAdded) {
			delete(h.tried, g) // the next round sees the new gap
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// hidesTargets says whether a gap keeps this store from counting as a target. A power cut takes nothing from
// a target, which has synced its disk before its watermark.
func hidesTargets(g tsdb.Interval) bool { return !g.PowerCut && !g.Refetched }

// markRefetched lets this store count as a target again although a gap stays, if all parts of the gap
// were fetched in the epochs of its assignments.
func (h *Healer) markRefetched(st *state.State, g tsdb.Interval, done comparedGap) error {
	if !hidesTargets(g) || done.unsettled || !st.Supports(state.Backfill) {
		return nil
	}
	for revision := range h.cfg.Watermarks.all() {
		if revision > st.Revision() { // the state lags, and its epochs were not fetched
			return nil
		}
	}
	return h.cfg.Data.Gaps().MarkRefetched(g, done.added)
}

// fillNextPart fetches a part of a gap, ends the gap where that is proven, and records the result in done.
func (h *Healer) fillNextPart(ctx context.Context, st *state.State, part tsdb.Interval, added uint64, done *comparedGap) error {
	done.parts, done.since = done.parts+1, part.Mint
	left, err := h.fillPart(ctx, st, part, done)
	if err == nil {
		err = h.cfg.Data.Gaps().Fill(part, left, added)
	}
	if err != nil && !errors.Is(err, errTooFew) {
		return err
	}
	done.failed = done.failed || err != nil
	text := "what this store had lost was fetched from other replicas"
	if err != nil || len(left) > 0 {
		text = "this store may lack samples that no other replica is sure to have"
	}
	h.cfg.Log.Info(text, "from", minuteText(diff.MinuteOf(part.Mint)), "to", minuteText(diff.MinuteOf(part.Maxt)), "tenants", len(left), "err", err)
	return nil
}

// oldestGap returns the earliest time of writes for which a gap is filled: longAgo, or earlier if a
// tenant may still have samples of that time.
func oldestGap(st *state.State, now time.Time) int64 {
	oldest := st.Cluster().GetCreatedMs()
	if !st.RetainsForever() {
		oldest = max(oldest, now.UnixMilli()-st.LongestRetention())
	}
	// The reach of an earlier gap may include that time.
	return min(now.Add(-longAgo).UnixMilli(), oldest-2*st.Lateness(oldest, now.UnixMilli())-state.Day)
}

// fillPart fetches what the other replicas have of a time in which samples were written that are lost
// here. It returns what each tenant may still lack, and records in done whether a source has failed.
func (h *Healer) fillPart(ctx context.Context, st *state.State, lost tsdb.Interval, done *comparedGap) (left map[tsdb.Key][]tsdb.Interval, err error) {
	// Gaps are times of writes; their samples may be older, and newer than the clock.
	of := st.Reach()(ring.Period{Begin: lost.Mint, End: lost.Maxt})
	minutes := minutesBetween(of.Begin, min(of.End, time.Now().Add(longAgo).UnixMilli()))
	h.progress.begin(len(minutes))
	defer h.progress.end()
	written := withClockSlack(ring.Period{Begin: lost.Mint, End: lost.Maxt})
	var heard []answers // for each window
	tenants := h.tenantsWithGap(st, lost)
	err = h.fetchAll(ctx, st, minutes, scope{isolates: func(_, _ string) bool { return true }, written: written, tenants: tenants}, func(in diff.Minutes, a answers, someFailed bool) bool {
		h.progress.step(len(slices.Collect(in.All())))
		heard, done.failed = append(heard, a), done.failed || someFailed || a.anyUnreadable()
		return true
	})
	if err != nil {
		done.unsettled = true
		return nil, err
	}
	faults, targetFailed, err := h.refetchTargeted(ctx, st, lost, tenants)
	if done.failed = done.failed || targetFailed; err != nil {
		return nil, err
	}
	left = map[tsdb.Key][]tsdb.Interval{}
	ended := false
	for number, keys := range h.tenantsByRing(st, diff.NewMinutes(minutes), written) {
		cut := coverage.Gap{Period: ring.Period{Begin: lost.Mint, End: lost.Maxt}, Level: coverage.Cut}
		whole := h.missingOf(st, number, tsdb.Key{}, cut, heard, nil) // of a tenant that has lost nothing else, here or elsewhere
		for _, k := range keys {
			own, missing := cut, whole
			if slices.ContainsFunc(h.cfg.Data.Gaps().Of(k), func(g tsdb.Interval) bool { return !g.PowerCut }) {
				own.Level = coverage.Damaged
			}
			if own != cut || len(faults[k]) > 0 || slices.ContainsFunc(heard, func(a answers) bool { return a.anyGap(k) }) {
				missing = h.missingOf(st, number, k, own, heard, faults[k])
			}
			for _, g := range missing {
				left[k] = tsdb.AddGap(left[k], g)
			}
			ended = ended || len(left[k]) != 1 || left[k][0] != lost
		}
	}
	for k, all := range faults {
		if slices.ContainsFunc(all, func(f fault) bool { return f.revision != 0 && f.verdict >= coverage.Unavailable }) {
			left[k], done.unsettled = []tsdb.Interval{lost}, true // the store would count as a target again
		}
	}
	if len(left) > 0 && !ended {
		return nil, errTooFew
	}
	for _, k := range append(deletedTenants(st), deletedTenants(h.cfg.State())...) { // they were not compared
		left[k] = []tsdb.Interval{lost}
	}
	return left, nil
}

// refetchTargeted fetches a gap again in the epochs that have targets, of which this store may be one. It
// returns the faults by tenant, and whether a source has failed.
func (h *Healer) refetchTargeted(ctx context.Context, st *state.State, lost tsdb.Interval, tenants map[string]bool) (byTenant map[tsdb.Key][]fault, failed bool, err error) {
	self, times, byTenant := h.self(st), st.Reach()(ring.Period{Begin: lost.Mint, End: lost.Maxt}), map[tsdb.Key][]fault{}
	if h.eachSpan(st, coverage.Always, func(_ *state.Ring, s *ring.Span, _ []ring.Store) bool { return len(s.Targets) == 0 }) && len(h.assigned(st)) == 0 {
		return nil, false, nil
	}
	var settled []fault
	hanging := map[string]bool{}
	for _, w := range h.windowsOf(times) {
		faults, cause := h.fetchFromHolders(ctx, st, w, hanging, func(k tsdb.Key, s *ring.Span) []ring.Period {
			if !tenants[k.Tenant] || len(s.Targets) == 0 || !s.Holds(self) {
				return nil
			}
			return []ring.Period{times}
		})
		failed = failed || cause != nil
		for _, f := range faults {
			if !slices.ContainsFunc(h.cfg.Data.Gaps().Of(f.key), func(g tsdb.Interval) bool {
				return hidesTargets(g) && g.Mint <= lost.Maxt && lost.Mint <= g.Maxt
			}) {
				f.revision = 0
			}
			if byTenant[f.key] = append(byTenant[f.key], f); f.revision != 0 && f.verdict < coverage.Unavailable {
				settled = append(settled, f)
			}
		}
	}
	if err = ctx.Err(); err == nil && len(settled) > 0 {
		err = h.recordFaults(settled, h.cfg.Watermarks.resets.Load(), func(assignments) {})
	}
	return byTenant, failed, err
}

// tenantsWithGap returns the tenants that have a gap in an interval.
func (h *Healer) tenantsWithGap(st *state.State, in tsdb.Interval) map[string]bool {
	tenants := map[string]bool{}
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		gaps := h.cfg.Data.Gaps().Of(keyOf(t))
		tenants[t.GetId()] = slices.ContainsFunc(gaps, func(g tsdb.Interval) bool { return g.Mint <= in.Maxt && in.Mint <= g.Maxt })
	})
	return tenants
}

func (a answers) anyUnreadable() bool {
	for _, copies := range a {
		for _, c := range copies {
			for _, gaps := range c {
				if slices.Contains(gaps, notReadable) {
					return true
				}
			}
		}
	}
	return false
}

func (a answers) anyGap(k tsdb.Key) bool {
	for _, copies := range a {
		if slices.ContainsFunc(copies, func(c copyGaps) bool { return len(c[k]) > 0 }) {
			return true
		}
	}
	return false
}

// copiesOf returns the copies of a store that were compared in every window, with a tenant's gaps as times
// of writes by this node's clock.
func copiesOf(s ring.Store, k tsdb.Key, heard []answers) (copies []coverage.Copy) {
	for i := 0; len(heard) > 0 && !slices.ContainsFunc(heard, func(a answers) bool { return len(a[s]) <= i }); i++ {
		c := coverage.Copy{Node: s}
		for _, a := range heard {
			for _, g := range a[s][i][k] {
				if gap := coverage.GapOf(g, withClockSlack); g != notCompared && !slices.Contains(c.Gaps, gap) {
					c.Gaps = append(c.Gaps, gap)
				}
			}
		}
		copies = append(copies, c)
	}
	return copies
}

// missingOf returns what a tenant may still lack of a gap in one ring, after the others were compared. faults
// are the tenant's in the epochs with targets, which may prove what the replicas cannot.
func (h *Healer) missingOf(st *state.State, ringID uint64, k tsdb.Key, own coverage.Gap, heard []answers, faults []fault) (missing []tsdb.Interval) {
	self := h.self(st)
	known := map[ring.Store][]coverage.Copy{self: {{Node: self, Gaps: []coverage.Gap{own}}}}
	view := coverage.View{State: st, Copies: func(s ring.Store) []coverage.Copy {
		if known[s] == nil {
			known[s] = copiesOf(s, k, heard)
		}
		return known[s]
	}}
	var damaged []tsdb.Interval
	h.eachSpan(st, withClockSlack(own.Period), func(r *state.Ring, s *ring.Span, _ []ring.Store) bool {
		targeted := targetedVerdict(s, faults)
		if r.Spec.GetId() != ringID || targeted == coverage.Complete {
			return true
		}
		for _, g := range view.Refill(r, s, self, own.Period) {
			switch {
			case !withClockSlack(g.Period).Touches(s.Written):
			case g.Level == coverage.Fetched || targeted == coverage.PowerCut:
				missing = tsdb.AddGap(missing, tsdb.Interval{Mint: g.Begin, Maxt: g.End, Fetched: true})
			default:
				damaged = tsdb.AddGap(damaged, tsdb.Interval{Mint: g.Begin, Maxt: g.End})
			}
		}
		return true
	})
	for _, g := range damaged {
		missing = tsdb.SubtractGap(missing, g)
	}
	return append(missing, damaged...)
}

// targetedVerdict returns the worst verdict that refetchTargeted has found in a span.
func targetedVerdict(s *ring.Span, faults []fault) (worst coverage.Verdict) {
	if len(s.Targets) == 0 {
		return coverage.Unavailable
	}
	for _, f := range faults {
		if f.span == s {
			worst = max(worst, f.verdict)
		}
	}
	return worst
}
