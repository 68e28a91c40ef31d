package repair

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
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
}

// rest begins the pause after all parts of a gap were compared.
func (c comparedGap) rest(now time.Time, every time.Duration) comparedGap {
	pause := time.Duration(c.parts) * retryGap
	if c.failed {
		c.failures++
		pause = min(pause, every<<min(c.failures, 16))
	}
	return comparedGap{peers: c.peers, rests: now.Add(pause), failures: c.failures}
}

// fillGaps fetches what this store has lost, and ends the gap if it has everything again. Without
// enough whole replicas it stays declared: what all of them have lost, nobody can prove to be here.
func (h *Healer) fillGaps(ctx context.Context) error {
	added := h.cfg.Data.Gaps().Added()
	st, now, gaps := h.cfg.State(), time.Now(), h.cfg.Data.Gaps().All()
	peers := h.peers(st)
	maps.DeleteFunc(h.tried, func(g tsdb.Interval, _ comparedGap) bool { return !slices.Contains(gaps, g) })
	for _, g := range gaps {
		done, filled := h.tried[g], g
		if slices.ContainsFunc(peers, func(p peer) bool { return !slices.Contains(done.peers, p) }) {
			done = comparedGap{}
		}
		if g.Fetched || now.Before(done.rests) {
			continue
		}
		if done.parts == 0 {
			done.peers = peers
		} else {
			filled.Maxt = done.since - 1
		}
		filled.Mint = max(g.Mint, filled.Maxt-gapPart.Milliseconds(), oldestGap(st, now))
		if filled.Mint > filled.Maxt {
			h.tried[g] = done.rest(now, h.cfg.Every)
			continue
		}
		done.parts, done.since = done.parts+1, filled.Mint
		left, failed, err := h.fillPart(ctx, st, filled)
		if err == nil {
			err = h.cfg.Data.Gaps().Fill(filled, left, added)
		}
		switch {
		case errors.Is(err, tsdb.ErrGapAdded):
			return nil // the next round sees it
		case err != nil && !errors.Is(err, errTooFew):
			return err
		}
		done.failed = done.failed || failed || err != nil
		h.tried[g] = done
		text := "what this store had lost was fetched from other replicas"
		if err != nil || len(left) > 0 {
			text = "this store may lack samples that no other replica is sure to have"
		}
		h.cfg.Log.Info(text, "from", minuteText(diff.MinuteOf(filled.Mint)), "to", minuteText(diff.MinuteOf(filled.Maxt)), "tenants", len(left), "err", err)
	}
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
// here. It returns what each tenant may still lack, and whether a replica has failed.
func (h *Healer) fillPart(ctx context.Context, st *state.State, lost tsdb.Interval) (left map[tsdb.Key][]tsdb.Interval, failed bool, err error) {
	// Gaps are times of writes; their samples may be older, and newer than the clock.
	of := st.Reach()(ring.Period{Begin: lost.Mint, End: lost.Maxt})
	minutes := minutesBetween(of.Begin, min(of.End, time.Now().Add(longAgo).UnixMilli()))
	h.progress.begin(len(minutes))
	defer h.progress.end()
	written := ring.Period{Begin: lost.Mint, End: lost.Maxt}.Widen(clockSlack.Milliseconds())
	var heard []answers // for each window
	tenants := h.tenantsWithGap(st, lost)
	err = h.fetchAll(ctx, st, minutes, scope{isolates: func(_, _ string) bool { return true }, written: written, tenants: tenants}, func(in diff.Minutes, a answers, someFailed bool) bool {
		h.progress.step(len(slices.Collect(in.All())))
		heard, failed = append(heard, a), failed || someFailed || a.anyUnreadable()
		return true
	})
	if err != nil {
		return nil, failed, err
	}
	faults, targetFailed, err := h.refetchTargeted(ctx, st, lost, tenants)
	if failed = failed || targetFailed; err != nil {
		return nil, failed, err
	}
	lost.PowerCut = false // what is left says only whether it was fetched
	left = map[tsdb.Key][]tsdb.Interval{}
	ended := false
	for number, tenants := range h.tenantsByRing(st, diff.NewMinutes(minutes), written) {
		whole := h.missingOf(st, number, tsdb.Key{}, true, lost, heard, nil) // of a tenant that has lost nothing else, here or elsewhere
		for _, k := range tenants.keys {
			missing := whole
			powerCut := !slices.ContainsFunc(h.cfg.Data.Gaps().Of(k), func(g tsdb.Interval) bool { return !g.PowerCut })
			if !powerCut || len(faults[k]) > 0 || slices.ContainsFunc(heard, func(a answers) bool { return a.anyGap(k) }) {
				missing = h.missingOf(st, number, k, powerCut, lost, heard, faults[k])
			}
			for _, g := range missing {
				left[k] = tsdb.AddGap(left[k], g)
			}
			ended = ended || len(left[k]) != 1 || left[k][0] != lost
		}
	}
	for k, all := range faults {
		if slices.ContainsFunc(all, func(f fault) bool { return f.revision != 0 && f.verdict >= coverage.Unavailable }) {
			left[k] = []tsdb.Interval{lost} // the store would count as a target again
		}
	}
	if len(left) > 0 && !ended {
		return nil, failed, errTooFew
	}
	for _, k := range append(deletedTenants(st), deletedTenants(h.cfg.State())...) { // they were not compared
		left[k] = []tsdb.Interval{lost}
	}
	return left, failed, nil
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
			// A power cut takes nothing from a target, which has synced its disk before its watermark.
			if !slices.ContainsFunc(h.cfg.Data.Gaps().Of(f.key), func(g tsdb.Interval) bool {
				return !g.PowerCut && g.Mint <= lost.Maxt && lost.Mint <= g.Maxt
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
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		gaps := h.cfg.Data.Gaps().Of(keyOf(t))
		tenants[t.GetId()] = slices.ContainsFunc(gaps, func(g tsdb.Interval) bool { return g.Mint <= in.Maxt && in.Mint <= g.Maxt })
		return true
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

// missingOf is what this store may still lack of a lost time, for a tenant of a ring, after the others
// were compared. What others lack differs from moment to moment. powerCut is set if this store has lost
// samples of the tenant only by power cuts.
func (h *Healer) missingOf(st *state.State, of uint64, k tsdb.Key, powerCut bool, lost tsdb.Interval, heard []answers, faults []fault) (missing []tsdb.Interval) {
	begins := []int64{lost.Mint}
	for _, a := range heard {
		for _, copies := range a {
			for _, c := range copies {
				for _, g := range c[k] {
					begins = append(begins, gapOf(g).Begin, gapOf(g).End+1)
				}
			}
		}
	}
	begins = slices.DeleteFunc(begins, func(at int64) bool { return at < lost.Mint || at > lost.Maxt })
	slices.Sort(begins)
	begins = slices.Compact(begins)
	for i, at := range begins {
		moment := tsdb.Interval{Mint: at, Maxt: lost.Maxt}
		if i+1 < len(begins) {
			moment.Maxt = begins[i+1] - 1
		}
		written, worst := ring.Period{Begin: moment.Mint, End: moment.Maxt}, nothing
		h.eachSpan(st, written.Widen(clockSlack.Milliseconds()), func(r *state.Ring, s *ring.Span, others []ring.Store) bool {
			if r.Spec.GetId() == of {
				worst = max(worst, min(lossOf(k, powerCut, written, s, others, heard), targetedLoss(s, faults)))
			}
			return true
		})
		if moment.Fetched = worst == onNoNode; worst != nothing {
			missing = tsdb.AddGap(missing, moment)
		}
	}
	return missing
}

// loss is what may be missing of a moment after the other replicas were compared.
type loss int

const (
	nothing loss = iota
	// onNoNode: power cuts have taken the same from the other replicas, and this store has all that is
	// left.
	onNoNode
	// elsewhere: a replica may have it that was silent, or a replica, this one included, has lost samples
	// in another way than by a power cut.
	elsewhere
)

// targetedLoss judges a span by the faults that refetchTargeted has found for a tenant.
func targetedLoss(s *ring.Span, faults []fault) (worst loss) {
	if len(s.Targets) == 0 {
		return elsewhere
	}
	for _, f := range faults {
		if f.span == s && f.verdict == coverage.PowerCut {
			worst = max(worst, onNoNode)
		} else if f.span == s {
			worst = elsewhere
		}
	}
	return worst
}

// lossOf judges the slots of a span. If one sample was lost here, one replica less than a quorum may have
// it, so one more has to be whole than after a miss.
func lossOf(k tsdb.Key, powerCut bool, written ring.Period, s *ring.Span, others []ring.Store, heard []answers) loss {
	// have counts the stores of which a copy has no gap of a kind, whichever window is looked at.
	have := func(kind func(*peerpb.Interval) bool) int {
		return count(others, func(o ring.Store) bool {
			return !slices.ContainsFunc(heard, func(a answers) bool {
				return !slices.ContainsFunc(a[o], func(c copyGaps) bool { return !c.lacks(k, written, kind) })
			})
		})
	}
	all := have(func(*peerpb.Interval) bool { return true })
	whole := have(func(g *peerpb.Interval) bool { return !g.GetFetched() })
	switch {
	case all > s.Replicas.Len()-s.Quorum:
		return nothing
	case !powerCut && s.Quorum == 1: // this store may have had the only copy, and no power cut took it
		return elsewhere
	case whole > all: // one has fetched what the others had left
		return onNoNode
	case have(func(g *peerpb.Interval) bool { return !g.GetPowerCut() }) == len(others):
		return onNoNode
	default:
		return elsewhere
	}
}
