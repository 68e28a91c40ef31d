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
	// gapPartWidth is how much of a gap is compared per repair
	// round, newest part first, so that a gap of several months does not delay the repair of
	// recently missed writes.
	gapPartWidth = 24 * time.Hour
	// gapBackoff is how long to wait, per gapPartWidth of lost time, before retrying the repair of
	// lost samples when too few other replicas are complete. The backoff ends when another replica
	// comes back, and is shorter if a replica returned an error or went out of contact.
	gapBackoff = time.Hour
)

// gapAttempt is the state of the current attempt to repair one time range in which this store lost
// samples.
type gapAttempt struct {
	parts        int
	comparedFrom int64     // start of the part of the lost range that has been compared, as a write time; 0 if none
	peers        []peer    // peers that were reachable when the attempt started
	retryAt      time.Time // end of the backoff
	failed       bool      // whether a replica returned an error or went out of contact
	failures     int       // number of failed attempts
	// added and assignments record the situation at the start of the attempt, to detect changes.
	// added is the store's counter of recorded losses (Gaps.Added). The assignments field encodes
	// this store's copy assignments and the data losses that an operator has accepted.
	added       uint64
	assignments string
	// refetchIncomplete is set if some lost samples could not be fetched again in an epoch that
	// this store is assigned to copy.
	refetchIncomplete bool
}

// backOff returns a new attempt that starts after a backoff. It is called when the entire time range
// with lost samples has been compared with other replicas.
func (c gapAttempt) backOff(now time.Time, every time.Duration) gapAttempt {
	pause := time.Duration(c.parts) * gapBackoff
	if c.failed {
		c.failures++
		pause = min(pause, every<<min(c.failures, 16))
	}
	return gapAttempt{peers: c.peers, assignments: c.assignments, retryAt: now.Add(pause), failures: c.failures}
}

// fillGaps fetches the samples that this store has lost, and removes the record of each lost time
// range (gap) once the range is proven complete. Without enough complete replicas the record stays,
// because the samples may have been lost on all replicas.
func (h *Healer) fillGaps(ctx context.Context) error {
	added := h.cfg.Data.Gaps().Added()
	st, now, gaps := h.cfg.State(), time.Now(), h.cfg.Data.Gaps().All()
	maps.DeleteFunc(h.gapAttempts, func(g tsdb.Gap, _ gapAttempt) bool { return !slices.Contains(gaps, g) })
	if gaps = slices.DeleteFunc(gaps, func(g tsdb.Gap) bool { return g.Fetched }); len(gaps) == 0 {
		return nil
	}
	peers, assignments := h.peers(st), fmt.Sprint(h.assigned(st), st.Cluster().GetAcceptedLosses())
	for _, g := range gaps {
		attempt, filled := h.gapAttempts[g], tsdb.Gap{Maxt: g.Maxt}
		if slices.ContainsFunc(peers, func(p peer) bool { return !slices.Contains(attempt.peers, p) }) || invalidatesCopying(g) && assignments != attempt.assignments {
			attempt = gapAttempt{}
		}
		if now.Before(attempt.retryAt) {
			continue
		}
		if attempt.parts == 0 {
			attempt.peers, attempt.assignments, attempt.added = peers, assignments, added
		} else {
			filled.Maxt = attempt.comparedFrom - 1
		}
		oldest := max(g.Mint, oldestGap(st, h.cfg.EarliestTime()))
		var err error
		if filled.Mint = max(oldest, filled.Maxt-gapPartWidth.Milliseconds()); filled.Mint > filled.Maxt {
			h.gapAttempts[g], err = attempt.backOff(now, h.cfg.Every), h.markRefetched(st, g, attempt)
		} else if err = h.fillNextPart(ctx, st, filled, added, &attempt); err == nil {
			h.gapAttempts[g] = attempt
		}
		if errors.Is(err, tsdb.ErrGapAdded) {
			delete(h.gapAttempts, g) // another loss was recorded meanwhile; the next repair round starts over
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// invalidatesCopying reports whether a loss of samples in g means that this store's copied
// data no longer counts as a complete copy. A loss in a power failure does not, because copying
// syncs the disk before it saves a watermark.
func invalidatesCopying(g tsdb.Gap) bool { return !g.PowerCut && !g.Refetched }

// markRefetched lets this store's copied data count as a complete copy again, even though the time
// range g stays recorded as lost. It does so only if all of g was fetched again in the epochs that the
// store is assigned to copy.
func (h *Healer) markRefetched(st *state.State, g tsdb.Gap, attempt gapAttempt) error {
	if !invalidatesCopying(g) || attempt.refetchIncomplete {
		return nil
	}
	for revision := range h.cfg.Watermarks.all() {
		if revision > st.Revision() { // the local control state does not have this copy assignment yet, so its epochs were not fetched
			return nil
		}
	}
	return h.cfg.Data.Gaps().MarkRefetched(g, attempt.added)
}

// fillNextPart fetches one part of a time range with lost samples, stops reporting as lost the
// ranges that are proven complete, and records the result in attempt.
func (h *Healer) fillNextPart(ctx context.Context, st *state.State, part tsdb.Gap, added uint64, attempt *gapAttempt) error {
	attempt.parts, attempt.comparedFrom = attempt.parts+1, part.Mint
	remaining, err := h.fillPart(ctx, st, part, attempt)
	if err == nil {
		err = h.cfg.Data.Gaps().Fill(part, remaining, added)
	}
	if err != nil && !errors.Is(err, errTooFewReplicas) {
		return err
	}
	attempt.failed = attempt.failed || err != nil
	text := "fetched lost samples from other replicas"
	if err != nil || len(remaining) > 0 {
		text = "lost samples may still be missing: too few complete replicas"
	}
	h.cfg.Log.Info(text, "from", minuteText(diff.MinuteOf(part.Mint)), "to", minuteText(diff.MinuteOf(part.Maxt)), "tenants", len(remaining), "err", err)
	return nil
}

// oldestGap returns the earliest write time for which lost samples are repaired. That is
// maxLookback ago, or earlier if a tenant may still retain samples written then.
func oldestGap(st *state.State, now time.Time) int64 {
	oldest := st.Cluster().GetCreatedMs()
	if !st.RetainsForever() {
		oldest = max(oldest, now.UnixMilli()-st.LongestRetention())
	}
	// Add a margin, because a sample may have been written before the start of the retention period and
	// still have a timestamp within that period.
	return min(now.Add(-maxLookback).UnixMilli(), oldest-2*st.Lateness(oldest, now.UnixMilli())-state.Day)
}

// fillPart fetches from the other replicas the samples that were written during the lost interval.
// It returns the ranges that each tenant may still be missing, and records in attempt whether a
// source failed.
func (h *Healer) fillPart(ctx context.Context, st *state.State, lost tsdb.Gap, attempt *gapAttempt) (remaining map[tsdb.Key][]tsdb.Gap, err error) {
	// Losses are recorded by write time. The lost samples may have older timestamps, or timestamps
	// ahead of the clock.
	sampleRange := st.Reach()(ring.Period{Begin: lost.Mint, End: lost.Maxt})
	minutes := diff.MinutesBetween(sampleRange.Begin, min(sampleRange.End, time.Now().Add(maxLookback).UnixMilli()))
	h.progress.begin(len(minutes))
	defer h.progress.end()
	written := withClockSlack(ring.Period{Begin: lost.Mint, End: lost.Maxt})
	var compared []comparedStores // replicas that were compared, one entry per block time range
	tenants := h.tenantsWithGap(st, lost)
	err = h.fetchAll(ctx, st, minutes, scope{isolateUnreadable: func(_, _ string) bool { return true }, written: written, tenants: tenants}, func(in diff.Minutes, a comparedStores, someFailed bool) bool {
		h.progress.step(len(slices.Collect(in.All())))
		compared, attempt.failed = append(compared, a), attempt.failed || someFailed || a.anyUnreadable() || a.lacksAny(attempt.peers)
		return true
	})
	if err != nil {
		attempt.refetchIncomplete = true
		return nil, err
	}
	faults, targetFailed, err := h.refetchTargeted(ctx, st, lost, tenants)
	awaitsTargets := !h.everySpan(st, written, func(s *ring.Span) bool { return len(s.Others) == 0 || len(s.Targets) > 0 })
	attempt.failed = attempt.failed || targetFailed || awaitsTargets
	if err != nil {
		return nil, err
	}
	remaining = map[tsdb.Key][]tsdb.Gap{}
	anyClosed := false
	for on, keys := range h.tenantsByPlacement(st, diff.NewMinutes(minutes), written) {
		powerCutGap := coverage.Gap{Period: ring.Period{Begin: lost.Mint, End: lost.Maxt}, Level: coverage.Cut}
		commonMissing := h.missingOf(st, on, tsdb.Key{}, powerCutGap, compared, nil) // ranges still missing for tenants that have no other recorded loss on any replica
		for _, k := range keys {
			own, missing := powerCutGap, commonMissing
			if slices.ContainsFunc(h.cfg.Data.Gaps().Of(k), func(g tsdb.Gap) bool { return !g.PowerCut }) {
				own.Level = coverage.Damaged
			}
			if own != powerCutGap || len(faults[k]) > 0 || slices.ContainsFunc(compared, func(a comparedStores) bool { return a.anyGap(k) }) {
				missing = h.missingOf(st, on, k, own, compared, faults[k])
			}
			for _, g := range missing {
				remaining[k] = tsdb.AddGap(remaining[k], g)
			}
			anyClosed = anyClosed || len(remaining[k]) != 1 || remaining[k][0] != lost
		}
	}
	for k, all := range faults {
		if slices.ContainsFunc(all, func(f fault) bool { return f.revision != 0 && f.verdict >= coverage.Unavailable }) {
			remaining[k], attempt.refetchIncomplete = []tsdb.Gap{lost}, true // keep the loss on record, or the store's copied data would wrongly count as complete again
		}
	}
	if len(remaining) > 0 && !anyClosed {
		return nil, errTooFewReplicas
	}
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		for _, kept := range h.cfg.Kept(keyOf(t)) {
			if slices.ContainsFunc(h.cfg.Data.Gaps().Of(keyOf(t)), kept.SharesLoss) { // the departed store's slots were not compared
				remaining[keyOf(t)] = []tsdb.Gap{lost}
			}
		}
	})
	for _, k := range append(deletedTenants(st), deletedTenants(h.cfg.State())...) { // deleted tenants were not compared, so their loss stays on record
		remaining[k] = []tsdb.Gap{lost}
	}
	return remaining, nil
}

// refetchTargeted fetches this store's lost samples again in those of its epochs that any store,
// including this one, is assigned to copy. It returns, by tenant, the time ranges that remain
// incomplete, and whether a request to another store failed.
func (h *Healer) refetchTargeted(ctx context.Context, st *state.State, lost tsdb.Gap, tenants map[string]bool) (byTenant map[tsdb.Key][]fault, failed bool, err error) {
	self, times, byTenant := h.self(st), st.Reach()(ring.Period{Begin: lost.Mint, End: lost.Maxt}), map[tsdb.Key][]fault{}
	if h.everySpan(st, coverage.Always, func(s *ring.Span) bool { return len(s.Targets) == 0 }) && len(h.assigned(st)) == 0 {
		return nil, false, nil
	}
	var settled []fault
	timedOut := map[string]bool{}
	for _, w := range h.windowsOf(times) {
		faults, cause := h.fetchFromHolders(ctx, st, w, timedOut, func(k tsdb.Key, s *ring.Span) []ring.Period {
			if !tenants[k.Tenant] || len(s.Targets) == 0 || !s.Holds(self) {
				return nil
			}
			return []ring.Period{times}
		})
		failed = failed || cause != nil
		for _, f := range faults {
			if !slices.ContainsFunc(h.cfg.Data.Gaps().Of(f.key), func(g tsdb.Gap) bool {
				return invalidatesCopying(g) && g.Mint <= lost.Maxt && lost.Mint <= g.Maxt
			}) {
				f.revision = 0
			}
			byTenant[f.key] = append(byTenant[f.key], f)
			if f.revision != 0 && f.verdict < coverage.Unavailable {
				settled = append(settled, f)
			}
		}
	}
	if err = ctx.Err(); err == nil && len(settled) > 0 {
		err = h.recordFaults(settled, h.cfg.Watermarks.resets.Load(), func(assignments) {})
	}
	return byTenant, failed, err
}

// tenantsWithGap returns the tenants for which this store may have lost samples in the given
// interval.
func (h *Healer) tenantsWithGap(st *state.State, in tsdb.Gap) map[string]bool {
	tenants := map[string]bool{}
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		gaps := h.cfg.Data.Gaps().Of(keyOf(t))
		tenants[t.GetId()] = slices.ContainsFunc(gaps, func(g tsdb.Gap) bool { return g.Mint <= in.Maxt && in.Mint <= g.Maxt })
	})
	return tenants
}

// lacksAny reports whether one of the peers was not compared, for example because it was out of contact.
func (a comparedStores) lacksAny(peers []peer) bool {
	return slices.ContainsFunc(peers, func(p peer) bool { return len(a[p.store]) == 0 })
}

func (a comparedStores) anyUnreadable() bool {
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

func (a comparedStores) anyGap(k tsdb.Key) bool {
	for _, copies := range a {
		if slices.ContainsFunc(copies, func(c copyGaps) bool { return len(c[k]) > 0 }) {
			return true
		}
	}
	return false
}

// copiesOf returns the copies of store s that were compared in every time window. Each copy lists
// the ranges in which it may have lost samples of the tenant, as write times on this node's clock.
func copiesOf(s ring.Store, k tsdb.Key, compared []comparedStores) (copies []coverage.Copy) {
	for i := 0; len(compared) > 0 && !slices.ContainsFunc(compared, func(a comparedStores) bool { return len(a[s]) <= i }); i++ {
		c := coverage.Copy{Node: s}
		for _, a := range compared {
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

// missingOf returns the parts of a lost time range in which a tenant may still be missing samples in
// some slots, after the comparison with the other replicas. The faults argument lists the tenant's
// ranges that refetchTargeted could not fetch completely from copied epochs. It is needed because
// a target's copy can prove a range complete when the original replicas cannot.
func (h *Healer) missingOf(st *state.State, on placement, k tsdb.Key, own coverage.Gap, compared []comparedStores, faults []fault) (missing []tsdb.Gap) {
	self := h.self(st)
	known := map[ring.Store][]coverage.Copy{self: {{Node: self, Gaps: []coverage.Gap{own}}}}
	view := coverage.View{State: st, Copies: func(s ring.Store) []coverage.Copy {
		if known[s] == nil {
			known[s] = copiesOf(s, k, compared)
		}
		return known[s]
	}}
	var damaged []tsdb.Gap
	for s := range on.table.Spans() {
		targeted := targetedVerdict(s, faults)
		if !s.Written.Touches(withClockSlack(own.Period)) || !slices.Contains(s.Sources(), self) || targeted == coverage.Complete {
			continue
		}
		for _, g := range view.Refill(on.ring, s, self, own.Period) {
			switch {
			case !withClockSlack(g.Period).Touches(s.Written):
			case g.Level == coverage.Fetched || targeted == coverage.PowerCut:
				missing = tsdb.AddGap(missing, tsdb.Gap{Mint: g.Begin, Maxt: g.End, Fetched: true})
			default:
				damaged = tsdb.AddGap(damaged, tsdb.Gap{Mint: g.Begin, Maxt: g.End})
			}
		}
	}
	for _, g := range damaged {
		missing = tsdb.SubtractGap(missing, g)
	}
	return append(missing, damaged...)
}

// targetedVerdict returns the worst verdict among the incomplete time ranges (faults) of a span, which
// is a set of slots that share an epoch. It returns Unavailable if no store is assigned to copy
// the span.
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
