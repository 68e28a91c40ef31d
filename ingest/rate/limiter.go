// Package rate enforces the tenants' limits per second, which are those of the whole cluster.
//
// Samples are paid for with tokens: the leader keeps one Pool for the cluster and leases tokens to each
// node's Limiter with the answers to heartbeats. New series are known only after they were stored, so a
// node grants the part of the limit that it had of the tenant's demand.
package rate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/limits"
)

const (
	// partsAge is how long this node's parts of the demand are valid. Without them it grants a
	// tenant's whole limit.
	partsAge = 5 * time.Second
	// leastPart is the smallest part of a limit that a node grants.
	leastPart = 0.01
	// usualBurst is the default burst of samples, in seconds of the rate: some senders write
	// once a minute.
	usualBurst = 60
	// seriesBurst is the burst of new series, in seconds of the rate.
	seriesBurst = 10
	// idleRate is how long a tenant without writes is remembered.
	idleRate = 10 * time.Minute
)

// The names of the limits, as the tenant's object has them.
const (
	samplesPerSecond   = "samples_per_second"
	newSeriesPerSecond = "new_series_per_second"
)

// Limiter enforces the limits per second, which are those of the whole cluster. Samples
// are paid for with tokens that the leader leases to the nodes, see tenantTokens. Without a
// leader each node grants the whole limit. For new series a node grants the part of the limit
// that it had of the demand in the last second; the heartbeats carry the demand.
//
// An accepted request is charged for all its samples, whatever becomes of them, because the
// limits bound work.
type Limiter struct {
	now           func() time.Time
	heartbeat     func()                    // requests an early heartbeat
	requested     atomic.Bool               // one is requested soon
	listedTenants atomic.Int64              // in the last heartbeat
	lastLease     atomic.Pointer[time.Time] // when the leader last answered
	leaderSilent  atomic.Bool               // an answer did not come
	parts         atomic.Pointer[nodeParts]
	mu            sync.RWMutex
	tenants       map[string]*tenantRate
}

// nodeParts is this node's part of each tenant's demand.
type nodeParts struct {
	at       time.Time
	byTenant map[uint64]float64 // by incarnation
	rest     float64            // of the tenants that this node has not reported
}

// tenantRate is what one tenant writes through this node.
type tenantRate struct {
	mu          sync.Mutex
	incarnation uint64
	limits      limits.Values // at the last request
	seen        time.Time
	tenantTokens
	samples    tokenBucket // used while there is no leader
	series     tokenBucket
	offered    rateMeter // samples, estimated for refused requests
	born       rateMeter // new series
	perRequest float64   // samples of the last accepted request
}

// New returns the limiter of a node; ask requests an early heartbeat.
func New(now func() time.Time, ask func()) *Limiter {
	return &Limiter{now: now, heartbeat: ask, tenants: map[string]*tenantRate{}}
}

func perSecond(l limits.Values) bool { return l.SamplesPerSecond > 0 || l.NewSeriesPerSecond > 0 }

// of returns the tenant's rate; nil if it has no limit or does not exist.
func (r *Limiter) of(id string, t view.Tenant) *tenantRate {
	if !perSecond(t.Limits) || t.IsNew() { // a sender can invent any name
		return nil
	}
	x := r.known(id)
	if x == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if x = r.tenants[id]; x == nil {
			x = &tenantRate{}
			r.tenants[id] = x
		}
	}
	return x
}

func (r *Limiter) known(id string) *tenantRate {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.tenants[id]
}

// Admit refuses a request before its body is read if the tenant has used up a limit.
func (r *Limiter) Admit(id string, t view.Tenant) error {
	x := r.of(id, t)
	if x == nil {
		return nil
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	if err := r.check(x, id, t, now); err != nil {
		x.offered.add(now, x.perRequest)
		return err
	}
	return nil
}

// Charge takes the samples of a request from the tenant's limit. It refuses them if other
// requests have used it up since admit. It may wait for the leader.
func (r *Limiter) Charge(ctx context.Context, id string, t view.Tenant, samples int) error {
	x := r.of(id, t)
	if x == nil {
		return nil
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.offered.add(now, float64(samples))
	if err := r.check(x, id, t, now); err != nil {
		return err
	}
	x.perRequest = float64(samples)
	if t.Limits.SamplesPerSecond <= 0 {
		return nil
	}
	if r.noLeader(x, now) {
		x.samples.level -= float64(samples)
	}
	err := r.takeTokens(ctx, x, uint64(samples))
	if errors.Is(err, errNoTokens) {
		return x.exceeded(id, x.each()[0], r.part(t.Incarnation, now), x.wait, now)
	}
	return err
}

// ChargeNewSeries takes new series from the tenant's limit. They are known only after they
// were stored, so later requests pay for them.
func (r *Limiter) ChargeNewSeries(id string, incarnation uint64, series float64) {
	x := r.known(id)
	if x == nil {
		return
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.incarnation == incarnation {
		x.series.level -= series
		x.born.add(now, series)
	}
}

// check returns an error if the tenant has used up one of its limits. The caller holds x.mu.
func (r *Limiter) check(x *tenantRate, id string, t view.Tenant, now time.Time) error {
	if x.incarnation != t.Incarnation { // deleted and created again
		x.incarnation, x.samples, x.series, x.offered, x.born = t.Incarnation, tokenBucket{}, tokenBucket{}, rateMeter{}, rateMeter{}
		x.granted, x.emptyUntil = 0, time.Time{}
	}
	x.limits, x.seen = t.Limits, now
	part := r.part(t.Incarnation, now)
	for _, l := range x.each() {
		switch {
		case l.limit <= 0:
			*l.bucket = tokenBucket{}
			continue
		case l.name == samplesPerSecond && !r.noLeader(x, now):
			*l.bucket = tokenBucket{}
			if now.Before(x.emptyUntil) && x.available(now) == 0 {
				return x.exceeded(id, l, part, x.wait, now)
			}
			continue
		}
		pace := float64(l.limit) * part
		l.bucket.refill(now, pace, l.burst*part)
		if l.bucket.empty() {
			return x.exceeded(id, l, part, l.bucket.wait(pace), now)
		}
	}
	return nil
}

// exceeded is the answer to a request beyond a limit.
func (x *tenantRate) exceeded(id string, l rateLimit, part float64, after time.Duration, now time.Time) error {
	return &Exceeded{Tenant: id, Limit: l.name, value: l.limit, use: l.meter.rate(now) / part, part: part, After: after, Samples: int(x.perRequest)}
}

// rateLimit is one limit of a tenant and its use.
type rateLimit struct {
	name   string
	limit  int64
	burst  float64
	bucket *tokenBucket
	meter  *rateMeter
}

// burst is how many samples may come at once.
func burst(l limits.Values) int64 {
	if l.BurstSamples > 0 {
		return l.BurstSamples
	}
	return usualBurst * l.SamplesPerSecond
}

func (x *tenantRate) each() [2]rateLimit {
	return [2]rateLimit{
		{samplesPerSecond, x.limits.SamplesPerSecond, float64(burst(x.limits)), &x.samples, &x.offered},
		{newSeriesPerSecond, x.limits.NewSeriesPerSecond, seriesBurst * float64(x.limits.NewSeriesPerSecond), &x.series, &x.born},
	}
}

// part is this node's part of a tenant's limits.
func (r *Limiter) part(incarnation uint64, now time.Time) float64 {
	p := r.parts.Load()
	if p == nil || now.Sub(p.at) > partsAge {
		return 1
	}
	own, ok := p.byTenant[incarnation]
	if !ok {
		own = p.rest
	}
	return min(max(own, leastPart), 1)
}

// Sweep forgets tenants that are gone or have not written for a long time.
func (r *Limiter) Sweep(known func(id string) bool) {
	now := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, x := range r.tenants {
		x.mu.Lock()
		idle := now.Sub(x.seen) > idleRate
		x.mu.Unlock()
		if idle || !known(id) {
			delete(r.tenants, id)
		}
	}
}

// Measured returns what a tenant with a limit per second has offered in the last minute.
func (r *Limiter) Measured(id string, began time.Time) (samples, newSeries float64) {
	x := r.known(id)
	if x == nil {
		return 0, 0
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.offered.minutes.rate(now, began), x.born.minutes.rate(now, began)
}

// Exceeded is the error for a request that a rate limit refuses as a whole (429).
type Exceeded struct {
	Tenant, Limit string
	value         int64   // the limit, for the whole cluster
	use           float64 // per second, in the whole cluster
	part          float64 // the fraction of the tenant's samples that arrives at this node
	After         time.Duration
	Samples       int // of the tenant's last accepted request
}

// Error implements error.
func (e *Exceeded) Error() string {
	return fmt.Sprintf("tenant %q is over %s: %d are allowed, about %.0f come; send again in %s seconds (%.0f%% come through this node)",
		e.Tenant, e.Limit, e.value, e.use, e.Seconds(), 100*e.part)
}

// longestWait is the most that a sender is asked to wait. By then each node's part of the
// limit has changed.
const longestWait = time.Minute

// Seconds is the time until the bucket is full again, rounded up.
func (e *Exceeded) Seconds() string {
	wait := min(max(e.After, time.Second), longestWait)
	return strconv.FormatInt(int64((wait+time.Second-1)/time.Second), 10)
}
