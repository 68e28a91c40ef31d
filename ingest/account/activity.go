package account

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

// activityMinutes is how long the activity of tenants is remembered: an hour, and the minute
// that has begun.
const activityMinutes = 61

// leastRateSeconds is the shortest time whose samples are a rate. Senders write every few seconds.
const leastRateSeconds = 10

// activityLog counts by minute what each tenant has written through this node. A tenant that
// has written in the last hour takes 300 bytes, and as much again for each reason for which its
// samples were refused.
type activityLog struct {
	now     func() time.Time
	began   time.Time
	mu      sync.RWMutex
	tenants map[string]*activity
	// unidentified has the losses of senders without a known tenant.
	unidentified activity
	losing       losingTenants
}

// activity is that of one tenant.
type activity struct {
	mu           sync.Mutex
	minute       int64 // the newest one, since 1970
	acknowledged minutes
	refused      []refusals
	lost         []losses
	keptIn       int64 // the last minute in which relabel rules kept a sample
}

// minutes has a number of samples for each minute, at minute % activityMinutes.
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

// acknowledge counts samples that a quorum holds.
func (l *activityLog) acknowledge(tenant string, samples int) {
	if a := l.lock(tenant, samples); a != nil {
		a.acknowledge(samples)
		a.mu.Unlock()
	}
}

func (a *activity) acknowledge(samples int) { *a.acknowledged.at(a.minute) += uint32(samples) }

// refuse counts samples that can never be stored.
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

// refusedSamples is how many were refused in the last hour.
func (a *activity) refusedSamples() (n uint64) {
	for _, r := range a.refused {
		n += r.sum()
	}
	return n
}

// lock returns the activity of a tenant in this minute, locked; nil if there is nothing to count
// or the tenant does not exist.
func (l *activityLog) lock(tenant string, samples int) *activity {
	if tenant == "" || samples == 0 {
		return nil
	}
	return l.lockAny(tenant)
}

// lockAny is lock that returns the activity of unidentified senders for the tenant "".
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

// roll forgets what is older than an hour. The caller holds mu.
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

// sweep forgets tenants that are gone or have written nothing for an hour.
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

// Activity is what a tenant has written through this node.
type Activity struct {
	// SamplesPerSecond is the rate of acknowledged samples in the last minute.
	SamplesPerSecond float64
	// Refused counts the samples of the last hour that can never be stored, by reason.
	Refused map[string]uint64
	// RefusedRequests counts the requests of the last hour that got a status 4xx as a whole, by reason, and Dropped
	// the samples that relabel rules dropped.
	RefusedRequests map[string]uint64
	Dropped         uint64
	// OfferedSamples, with those that a limit refused, and NewSeries are rates of the same minute; 0
	// for tenants without a limit per second.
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

// Activity returns that of one tenant.
func (a *Account) Activity(tenant string) Activity {
	return a.activityOf(tenant, a.activity.find(tenant))
}

// activityOf adds what the limits measure of the tenant.
func (a *Account) activityOf(tenant string, of *activity) Activity {
	out := of.current(a.activity.now(), a.activity.began)
	if a.cfg.Offered != nil {
		out.OfferedSamples, out.NewSeries = a.cfg.Offered(tenant, a.activity.began)
	}
	return out
}

// find returns the activity of a tenant, or an empty one that is not remembered.
func (l *activityLog) find(tenant string) *activity {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if a := l.tenants[tenant]; a != nil {
		return a
	}
	return &activity{}
}

// current returns the activity of a tenant on a node that began to count at a time.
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

// LastMinute is the rate in the last minute of what a node has counted since it began, from the
// numbers of this minute of the clock and the one before.
func LastMinute(now, began time.Time, this, previous float64) float64 {
	// Of the previous minute counts the part that is less than a minute ago, and of both only the
	// time since the node began to count.
	second, running := float64(now.Unix()%60), now.Sub(began).Seconds()
	left := 1 - second/60
	seconds := min(running, second) + left*min(max(running-second, 0), 60)
	return (this + left*previous) / max(seconds, leastRateSeconds)
}

// ActivityHistory is what a tenant has written through this node in each whole minute of the last
// hour, the oldest first. This node knows only the minutes since it was started.
type ActivityHistory struct {
	// End is when the last of the minutes ended.
	End                   time.Time
	Acknowledged, Refused []uint64
}

// ActivityHistory returns the history of a tenant.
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

// maxRefusedTenants bounds how many tenants RefusedTenants looks at: it is called every second.
const maxRefusedTenants = 100

// RefusedTenant is a tenant whose samples are refused for good, with the rates of the last minute.
type RefusedTenant struct {
	Tenant string
	// Reason is that of most of them.
	Reason                             string
	RefusedPerSecond, SamplesPerSecond float64
}

// RefusedTenants returns the tenants with the most refused samples in the last minute, of those that
// were refused something last.
func (a *Account) RefusedTenants(most int) (out []RefusedTenant) {
	l := a.activity
	now := l.now()
	for _, tenant := range a.log.history.latest(time.Now().Add(-time.Minute), maxRefusedTenants) {
		if r := l.find(tenant).refusedNow(now, l.began); r.RefusedPerSecond > 0 {
			r.Tenant = tenant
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
		if out.RefusedPerSecond += n; n > largest {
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

// latest returns at most that many tenants that were refused something since a time, the last one
// first.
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
