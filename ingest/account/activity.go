package account

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

// activityMinutes is the number of minutes for which tenant activity is kept: one hour plus the
// current minute.
const activityMinutes = 61

// leastRateSeconds is the shortest period over which a rate is computed, because senders write only
// every few seconds.
const leastRateSeconds = 10

// activityLog counts, per minute, the samples that each tenant has written through this node. A
// tenant that has written in the last hour uses 300 bytes, plus another 300 for each reason for
// which its samples were refused.
type activityLog struct {
	now     func() time.Time
	began   time.Time
	mu      sync.RWMutex
	tenants map[string]*activity
	// unidentified counts the refused requests and dropped samples of senders without a
	// known tenant.
	unidentified activity
	losing       losingTenants
}

// activity holds the per-minute counters of one tenant.
type activity struct {
	mu           sync.Mutex
	minute       int64 // newest recorded minute, in Unix minutes
	acknowledged minutes
	refused      []refusals
	lost         []losses
	keptIn       int64 // the last Unix minute in which the tenant's relabel rules let a sample through
}

// minutes is a ring buffer of per-minute counts, indexed by the Unix minute modulo
// activityMinutes.
type minutes [activityMinutes]uint32

type refusals struct {
	reason string
	minutes
}

func newActivityLog(now func() time.Time) *activityLog {
	return &activityLog{now: now, began: now(), tenants: map[string]*activity{}}
}

func minuteOf(t time.Time) int64 { return t.Unix() / 60 }

func (m *minutes) at(minute int64) *uint32 { return &m[minute%activityMinutes] }

func (m *minutes) sum() (n uint64) {
	for _, of := range m {
		n += uint64(of)
	}
	return n
}

// acknowledge counts samples that a quorum has stored.
func (l *activityLog) acknowledge(tenant string, samples int) {
	if a := l.lock(tenant, samples); a != nil {
		a.acknowledge(samples)
		a.mu.Unlock()
	}
}

func (a *activity) acknowledge(samples int) { *a.acknowledged.at(a.minute) += uint32(samples) }

// refuse counts permanently refused samples.
func (l *activityLog) refuse(tenant, reason string, samples int) {
	if a := l.lock(tenant, samples); a != nil {
		a.refuse(reason, samples)
		a.mu.Unlock()
	}
}

func (a *activity) refuse(reason string, samples int) {
	if samples == 0 {
		return
	}
	i := slices.IndexFunc(a.refused, func(r refusals) bool { return r.reason == reason })
	if i < 0 {
		i = len(a.refused)
		a.refused = append(a.refused, refusals{reason: reason})
	}
	*a.refused[i].at(a.minute) += uint32(samples)
}

// refusedSamples returns the number of samples refused in the last hour.
func (a *activity) refusedSamples() (n uint64) {
	for _, r := range a.refused {
		n += r.sum()
	}
	return n
}

// lock returns a tenant's per-minute counters, locked and advanced to the current minute. It
// returns nil if there are no samples to count or the tenant is "".
func (l *activityLog) lock(tenant string, samples int) *activity {
	if tenant == "" || samples == 0 {
		return nil
	}
	return l.lockAny(tenant)
}

// lockAny returns a tenant's per-minute counters, locked and advanced to the current minute. For
// the tenant "" it returns the counters of senders without a known tenant.
func (l *activityLog) lockAny(tenant string) *activity {
	a := &l.unidentified
	if tenant != "" {
		l.mu.RLock()
		a = l.tenants[tenant]
		l.mu.RUnlock()
	}
	if a == nil {
		l.mu.Lock()
		if a = l.tenants[tenant]; a == nil {
			a = &activity{}
			l.tenants[tenant] = a
		}
		l.mu.Unlock()
	}
	a.mu.Lock()
	a.roll(minuteOf(l.now()))
	return a
}

// roll advances to the given minute and drops counts older than an hour. The caller holds mu.
func (a *activity) roll(minute int64) {
	if minute-a.minute > activityMinutes {
		a.minute = minute - activityMinutes
	}
	for ; a.minute < minute; a.minute++ {
		*a.acknowledged.at(a.minute + 1) = 0
		for i := range a.refused {
			*a.refused[i].at(a.minute + 1) = 0
		}
		for i := range a.lost {
			*a.lost[i].at(a.minute + 1) = 0
		}
	}
	a.lost = slices.DeleteFunc(a.lost, func(l losses) bool { return l.sum() == 0 })
	a.refused = slices.DeleteFunc(a.refused, func(r refusals) bool { return r.sum() == 0 })
}

// sweep drops tenants that no longer exist or have not written for an hour.
func (l *activityLog) sweep(known func(id string) bool) {
	minute := minuteOf(l.now())
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, a := range l.tenants {
		a.mu.Lock()
		a.roll(minute)
		idle := a.acknowledged.sum() == 0 && len(a.refused)+len(a.lost) == 0
		a.mu.Unlock()
		if idle || !known(id) {
			delete(l.tenants, id)
		}
	}
}

// Activity summarizes a tenant's recent writes through this node.
type Activity struct {
	// SamplesPerSecond is the rate of acknowledged samples in the last minute.
	SamplesPerSecond float64
	// Refused counts the samples that were permanently refused in the last hour, by reason.
	Refused map[string]uint64
	// RefusedRequests counts the requests of the last hour that were refused entirely with a 4xx
	// status, by reason. Dropped counts the samples that relabel rules dropped.
	RefusedRequests map[string]uint64
	Dropped         uint64
	// OfferedSamples and NewSeries are per-second rates over the last minute. OfferedSamples
	// includes samples that a rate limit refused. Both are 0 for tenants without a rate limit.
	OfferedSamples, NewSeries float64
}

// Activities calls f with each tenant that has written in the last hour.
func (a *Account) Activities(f func(tenant string, now Activity)) {
	l := a.activity
	l.mu.RLock()
	all := maps.Clone(l.tenants)
	l.mu.RUnlock()
	for id, of := range all {
		f(id, a.activityOf(id, of))
	}
}

// Activity returns the recent activity of one tenant.
func (a *Account) Activity(tenant string) Activity {
	return a.activityOf(tenant, a.activity.find(tenant))
}

// activityOf returns a tenant's current activity, including the rates measured by the rate limiter.
func (a *Account) activityOf(tenant string, of *activity) Activity {
	out := of.current(a.activity.now(), a.activity.began)
	if a.cfg.Offered != nil {
		out.OfferedSamples, out.NewSeries = a.cfg.Offered(tenant, a.activity.began)
	}
	return out
}

// find returns the per-minute counters of a tenant. For an unknown tenant it returns empty
// counters, without storing them.
func (l *activityLog) find(tenant string) *activity {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if a := l.tenants[tenant]; a != nil {
		return a
	}
	return &activity{}
}

// current summarizes a tenant's per-minute counters. The began argument is the time at which the
// node started counting.
func (a *activity) current(now, began time.Time) (out Activity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.roll(minuteOf(now))
	out.SamplesPerSecond = a.acknowledged.perSecond(now, began)
	for _, r := range a.refused {
		if out.Refused == nil {
			out.Refused = map[string]uint64{}
		}
		out.Refused[r.reason] = r.sum()
	}
	a.addLosses(&out)
	return out
}

// LastMinute estimates the per-second rate over the last 60 seconds from the counts of the current
// and the previous clock minute. The began argument is the time at which counting started.
func LastMinute(now, began time.Time, this, previous float64) float64 {
	// Weight the previous minute by its overlap with the last 60 seconds, and exclude the time
	// before counting started.
	second, running := float64(now.Unix()%60), now.Sub(began).Seconds()
	left := 1 - second/60
	seconds := min(running, second) + left*min(max(running-second, 0), 60)
	return (this + left*previous) / max(seconds, leastRateSeconds)
}

// ActivityHistory holds the samples that a tenant wrote through this node in each complete minute
// of the last hour, oldest first. It includes only minutes since the node started.
type ActivityHistory struct {
	// End is the end of the last minute in the history.
	End                   time.Time
	Acknowledged, Refused []uint64
}

// ActivityHistory returns a tenant's acknowledged and refused samples per minute for the last hour.
func (a *Account) ActivityHistory(tenant string) ActivityHistory {
	l := a.activity
	now := minuteOf(l.now())
	h := ActivityHistory{End: time.Unix(now*60, 0)}
	of := l.find(tenant)
	of.mu.Lock()
	defer of.mu.Unlock()
	of.roll(now)
	for m := max(now-activityMinutes+1, minuteOf(l.began)); m < now; m++ {
		var refused uint64
		for i := range of.refused {
			refused += uint64(*of.refused[i].at(m))
		}
		h.Acknowledged = append(h.Acknowledged, uint64(*of.acknowledged.at(m)))
		h.Refused = append(h.Refused, refused)
	}
	return h
}

// maxRefusedTenants limits the number of tenants that RefusedTenants examines, because it is called
// every second.
const maxRefusedTenants = 100

// RefusedTenant is a tenant whose samples are being refused permanently, with its rates over the
// last minute.
type RefusedTenant struct {
	Tenant string
	// Reason is the most frequent reason for the refusals.
	Reason                             string
	RefusedPerSecond, SamplesPerSecond float64
}

// RefusedTenants returns the tenants with the most refused samples in the last minute. It considers
// only the maxRefusedTenants tenants with the most recent refusals.
func (a *Account) RefusedTenants(most int) (out []RefusedTenant) {
	l := a.activity
	now := l.now()
	for _, tenant := range a.log.history.latest(time.Now().Add(-time.Minute), maxRefusedTenants) {
		if r := l.find(tenant).refusedNow(now, l.began); r.RefusedPerSecond > 0 {
			r.Tenant, r.Reason = tenant, a.log.history.statusReason(tenant, r.Reason)
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(x, y RefusedTenant) int { return cmp.Compare(y.RefusedPerSecond, x.RefusedPerSecond) })
	return out[:min(len(out), most)]
}

func (a *activity) refusedNow(now, began time.Time) (out RefusedTenant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.roll(minuteOf(now))
	largest := 0.0
	for i := range a.refused {
		n := a.refused[i].perSecond(now, began)
		out.RefusedPerSecond += n
		if n > largest {
			largest, out.Reason = n, a.refused[i].reason
		}
	}
	out.SamplesPerSecond = a.acknowledged.perSecond(now, began)
	return out
}

func (m *minutes) perSecond(now, began time.Time) float64 {
	minute := minuteOf(now)
	return LastMinute(now, began, float64(*m.at(minute)), float64(*m.at(minute - 1)))
}

// latest returns a limited number of tenants that have had a refusal since the given time, most
// recent first.
func (h *refusalHistory) latest(since time.Time, most int) (tenants []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for at := h.newest.Front(); at != nil && len(tenants) < most; at = at.Next() {
		of := at.Value.(*tenantRefusals)
		if !of.entries[len(of.entries)-1].Time.After(since) {
			break
		}
		tenants = append(tenants, of.tenant)
	}
	return tenants
}
