package quorum

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// A change of a tenant's shards moves series to replicas that cannot tell them from new series, and
// that count too few series until all have arrived. The coordinator therefore asks the former replicas
// which series are active. Slot moves and ring changes do not need this, because their new replicas
// do not enforce the series limit for an hour.

const (
	// movedFor is how long after a change of shards the former replicas are asked.
	movedFor = time.Hour
	// arrivalTime is how long regularly scraped series take to reach their new replicas.
	arrivalTime = 5 * time.Minute
	// findActiveWait is how long a write waits for the former replicas.
	findActiveWait = 2 * time.Second
)

// clusterTimeAgo returns the cluster time, in Unix milliseconds, that was current d ago.
func clusterTimeAgo(v *view.View, d time.Duration) int64 {
	if v.ClockOffset != nil {
		d -= v.ClockOffset()
	}
	return time.Now().Add(-d).UnixMilli()
}

// resharded reports whether a tenant has a series limit, and its shards have changed within d.
func resharded(v *view.View, t view.Tenant, d time.Duration) bool {
	return t.Limits.HasSeriesLimit() && slices.ContainsFunc(t.FormerRoutes, func(r *clusterpb.Route) bool {
		return r.GetRing() == t.Ring && r.GetEndMs() > clusterTimeAgo(v, d)
	})
}

// fullTenants records when replicas last refused a series of each tenant at its series limit.
type fullTenants struct {
	mu   sync.Mutex
	last map[tenantLimit]time.Time
}

type tenantLimit struct {
	id          string
	incarnation uint64
	series      int64
}

func (f *fullTenants) note(id string, t view.Tenant) {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := tenantLimit{id, t.Incarnation, t.Limits.ActiveSeries}
	if f.last == nil {
		f.last = map[tenantLimit]time.Time{}
	} else if f.last[key].IsZero() {
		maps.DeleteFunc(f.last, func(_ tenantLimit, at time.Time) bool { return time.Since(at) >= arrivalTime })
	}
	f.last[key] = time.Now()
}

func (f *fullTenants) has(id string, t view.Tenant) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.last[tenantLimit{id, t.Incarnation, t.Limits.ActiveSeries}]) < arrivalTime
}

// refuseNewIfFull refuses the new series of a tenant that is at its limit while its series move.
// Otherwise they would fill the new replicas, and each change of shards would raise the tenant's total.
// It returns the series to send; nil means all.
func (w *write) refuseNewIfFull(ctx context.Context) []uint32 {
	if w.Exempt || w.Tenant.Limits.ActiveSeries <= 0 || !resharded(w.View, w.Tenant, arrivalTime) || !w.writer.full.has(w.ID, w.Tenant) {
		return nil
	}
	all := seriesNumbers(len(w.Batch.Series))
	isExempt := func(n uint32) bool { return w.quorum.isSideData(n) || w.active != nil && w.active[n] }
	votes := w.findActiveSeries(ctx, w.View, w.Tenant, slices.DeleteFunc(slices.Clone(all), isExempt))
	return slices.DeleteFunc(all, func(n uint32) bool {
		if votes[n].isNew() {
			w.quorum.eachSample(n, func(b *sampleVotes) {
				b.refused[seriesLimit]++
				w.quorum.decide(b, refused)
			})
		}
		return votes[n].isNew()
	})
}

// resendMoved resends the series that a replica has refused at the series limit, unless the former
// replicas confirm that they are new. If too few of those respond, a series gets the same allowance as
// in resolveLimitConflicts. It reports whether it resent anything.
func (w *write) resendMoved(ctx context.Context) bool {
	series := w.quorum.seriesWith(func(e *seriesVotes, b *sampleVotes) bool { return e.replicas > 0 && b.refused[seriesLimit] > 0 })
	if len(series) == 0 {
		return false
	}
	v := w.writer.cfg.Views.Latest()
	t, ok := v.Tenant(w.ID)
	// A full metric must not mark the tenant as full, or refuseNewIfFull would refuse the other metrics' new series.
	if len(w.quorum.seriesWith(func(e *seriesVotes, b *sampleVotes) bool { return e.replicas > 0 && b.overLimit() && !b.metricFull })) > 0 {
		w.writer.full.note(w.ID, w.Tenant)
	}
	if v.Renames(time.Now()) { // a series may have lost its place to a successor, although a sender still writes it
		w.findSince = v.SourceLabelsFrom - view.RenamingTime.Milliseconds()
	}
	if !ok || w.findSince == 0 && !resharded(v, t, movedFor) {
		return false
	}
	votes := w.findActiveSeries(ctx, v, t, series)
	series = slices.DeleteFunc(series, func(n uint32) bool { return votes[n].isNew() })
	for _, n := range series {
		w.replicated = w.replicated || !w.active[n]
		w.quorum.eachSample(n, func(b *sampleVotes) {
			if b.overLimit() {
				b.verdict = deferred
			}
		})
	}
	w.resend(ctx, v, t, series)
	return len(series) > 0
}

// activeVotes counts the stores on which a series is active. An acknowledged series is active on a
// quorum; a refused series may be active on fewer stores.
type activeVotes struct {
	stores                 []ring.Store
	quorum, active, absent int
}

func (a *activeVotes) isActive() bool { return a.quorum > 0 && a.active >= a.quorum }
func (a *activeVotes) isNew() bool    { return len(a.stores)-a.absent < a.quorum }

// findActiveSeries asks the current and former replicas of some series whether these are active, and
// updates w.active. The result is indexed like the batch.
func (w *write) findActiveSeries(ctx context.Context, v *view.View, t view.Tenant, series []uint32) []activeVotes {
	votes := w.recentReplicas(v, t, series)
	var p plan
	var to targets
	for _, n := range series {
		for _, store := range votes[n].stores {
			p.add(to.find(store), 0, w.Batch, n)
		}
	}
	q := &write{Request: w.Request, writer: w.writer, replies: newReplyQueue(), question: true, findActive: true, findSince: w.findSince}
	defer q.end()
	q.sendShares(ctx, v, t, p.shares)
	ctx, cancel := context.WithTimeout(ctx, findActiveWait)
	defer cancel()
	undecided := func(n uint32) bool { return !votes[n].isActive() && !votes[n].isNew() }
	for left := len(p.shares); left > 0 && ctx.Err() == nil && slices.ContainsFunc(series, undecided); {
		select {
		case <-q.replies.wake:
			for _, r := range q.replies.take() {
				left--
				w.countActive(r, votes)
			}
		case <-ctx.Done():
		}
	}
	if w.active == nil {
		w.active = make([]bool, len(votes))
	}
	for _, n := range series {
		w.active[n] = votes[n].isActive()
	}
	return votes
}

// recentReplicas returns, for each of the series, the members' stores that were its replicas within
// movedFor, and the smallest of their write quorums.
func (w *write) recentReplicas(v *view.View, t view.Tenant, series []uint32) []activeVotes {
	since, rings := clusterTimeAgo(v, movedFor), map[*view.Ring]bool{v.RingOf(w.ID, t): true}
	for _, r := range t.FormerRoutes {
		if r.GetEndMs() > since {
			rings[v.RingOf(w.ID, view.Tenant{Ring: r.GetRing(), Shards: int(r.GetShards())})] = true
		}
	}
	delete(rings, nil)
	votes, tenant := make([]activeVotes, len(w.Batch.Series)), ring.TenantHash(w.ID)
	for r := range rings {
		bySlot := map[int][]uint32{}
		for _, n := range series {
			slot := ring.KeyOf(tenant, w.Batch.Series[n].Hash).Slot(r.Table.Slots())
			bySlot[slot] = append(bySlot[slot], n)
		}
		for span := range r.Table.Spans() {
			if span.Written.End < since || span.Closed != 0 && span.Closed < t.Incarnation {
				continue
			}
			stores := slices.DeleteFunc(span.Replicas.Append(nil), func(s ring.Store) bool { _, ok := v.Store(s); return !ok })
			for _, slot := range span.Slots {
				for _, n := range bySlot[slot] {
					votes[n].addReplicas(stores, span.Quorum)
				}
			}
		}
	}
	return votes
}

func (a *activeVotes) addReplicas(stores []ring.Store, quorum int) {
	if a.quorum == 0 || quorum < a.quorum {
		a.quorum = quorum
	}
	for _, s := range stores {
		if !slices.Contains(a.stores, s) {
			a.stores = append(a.stores, s)
		}
	}
}

func (w *write) countActive(r shareReply, votes []activeVotes) {
	if r.err != nil || r.res.Status != peerpb.Status_DONE {
		return
	}
	absent, first := r.res.Outcomes, uint32(0)
	r.share.each(func(n uint32) {
		if len(absent) > 0 && absent[0].Index == first {
			absent = absent[1:]
			votes[n].absent++
		} else {
			votes[n].active++
		}
		first += w.Batch.Series[n].Samples
	})
}

// activeIn returns the value of Share.Active for a share.
func (w *write) activeIn(s *share) (active []bool) {
	if w.active != nil {
		s.each(func(n uint32) { active = append(active, w.active[n]) })
	}
	return active
}
