// Package rate enforces the tenants' cluster-wide rate limits for samples and new series.
//
// Each sample costs a token. The leader keeps one Pool for the cluster, and leases tokens to each
// node's Limiter in heartbeat responses. New series are known only after they have been stored, so
// each node instead allows a fraction of that limit, equal to its fraction of the tenant's traffic.
package rate

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/limits"
)

const (
	// partsAge is how long this node trusts the leader's last report of what fraction of each
	// tenant's traffic it receives. After that it allows each tenant's full limit.
	partsAge = 5 * time.Second
	// minPart is the smallest fraction of a limit that a node allows.
	minPart = 0.01
	// defaultBurstSeconds is the default burst size for samples, in seconds of the rate limit. Some senders
	// write only once a minute.
	defaultBurstSeconds = 60
	// seriesBurstSeconds is the burst size for new series, in seconds of the rate limit.
	seriesBurstSeconds = 10
	// idleTimeout is how long the state of a tenant is kept after its last write.
	idleTimeout = 10 * time.Minute
)

// The names of the rate limits in the tenant configuration.
const (
	samplesPerSecond   = "samples_per_second"
	newSeriesPerSecond = "new_series_per_second"
)

// Limiter enforces the cluster-wide rate limits on one node. Samples cost tokens that the leader
// leases to the nodes; see tenantTokens. Without a leader, each node allows the full limit. For new
// series, a node allows a fraction of the limit equal to its fraction of the tenant's demand in the
// last second, which the heartbeats report.
//
// An accepted request is charged for all its samples, even those that are not stored, because the
// limits exist to bound work.
type Limiter struct {
	now           func() time.Time
	heartbeat     func()                    // requests an early heartbeat
	requested     atomic.Bool               // whether an early heartbeat is already scheduled
	listedTenants atomic.Int64              // number of tenants in the last heartbeat
	lastLease     atomic.Pointer[time.Time] // time of the leader's last response
	leaderSilent  atomic.Bool               // whether a token request has timed out since the leader's last response
	parts         atomic.Pointer[nodeParts]
	mu            sync.RWMutex
	tenants       map[string]*tenantRate
}

// nodeParts holds the fraction of each tenant's cluster-wide sample rate that arrives at this node.
type nodeParts struct {
	at       time.Time
	byTenant map[uint64]float64 // fraction of each tenant's traffic, keyed by view.Tenant.Incarnation
	rest     float64            // fraction used for the tenants that this node has not reported in its heartbeat
}

// tenantRate is the rate limiting state of one tenant on this node.
type tenantRate struct {
	mu          sync.Mutex
	incarnation uint64
	limits      limits.Values // the tenant's limits at its last request
	seen        time.Time
	tenantTokens
	samples    tokenBucket // local token bucket for samples, used while there is no leader
	series     tokenBucket
	offered    rateMeter // rate of received samples, estimated for refused requests
	newSeries  rateMeter // rate of new series
	perRequest float64   // number of samples in the last accepted request
}

// New returns the rate limiter of a node. The ask callback requests an early heartbeat.
func New(now func() time.Time, ask func()) *Limiter {
	return &Limiter{now: now, heartbeat: ask, tenants: map[string]*tenantRate{}}
}

func perSecond(l limits.Values) bool { return l.SamplesPerSecond > 0 || l.NewSeriesPerSecond > 0 }

// of returns a tenant's rate limiting state, or nil if the tenant has no rate limit or
// does not exist.
func (r *Limiter) of(id string, t view.Tenant) *tenantRate {
	if !perSecond(t.Limits) || t.IsNew() { // keep no state for nonexistent tenants, because a sender can make up any name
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

// Charge charges the samples of a request against the tenant's rate limit. It refuses them if other
// requests have used up the limit since Admit. It may wait for tokens from the leader.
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
		x.samples.level -= float64(x.beyondCredit(uint64(samples)))
	}
	err := r.takeTokens(ctx, x, uint64(samples))
	if errors.Is(err, errNoTokens) {
		return x.exceeded(id, x.each()[0], r.part(t.Incarnation, now), x.wait, now)
	}
	return err
}

// Refund returns the tokens that Charge took for samples that a series limit has then refused, so that refused series do not
// delay the tenant's other samples. Later requests through this node can spend up to one burst of refunded tokens. A restart
// loses them.
func (r *Limiter) Refund(id string, incarnation uint64, samples int) {
	x := r.known(id)
	if x == nil {
		return
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.incarnation != incarnation {
		return
	}
	x.offered.subtract(now, float64(samples))
	if x.limits.SamplesPerSecond > 0 {
		// Without a leader, a request can overdraw the local bucket, which then refuses requests despite any credit.
		repaid := min(float64(samples), math.Ceil(max(-x.samples.level, 0)))
		x.samples.level += repaid
		x.credit = min(x.credit+uint64(samples)-uint64(repaid), uint64(burst(x.limits)))
	}
}

// ChargeNewSeries charges new series against the tenant's rate limit. They are known only after
// they have been stored, so the charge affects later requests.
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
		x.newSeries.add(now, series)
	}
}

// check returns an error if the tenant has used up one of its limits. The caller holds x.mu.
func (r *Limiter) check(x *tenantRate, id string, t view.Tenant, now time.Time) error {
	if x.incarnation != t.Incarnation { // the tenant was deleted and recreated
		x.incarnation, x.samples, x.series, x.offered, x.newSeries = t.Incarnation, tokenBucket{}, tokenBucket{}, rateMeter{}, rateMeter{}
		x.granted, x.credit, x.emptyUntil = 0, 0, time.Time{}
	}
	x.limits, x.seen = t.Limits, now
	x.credit = min(x.credit, uint64(burst(t.Limits)))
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

// exceeded returns the error for a request that exceeds the limit l.
func (x *tenantRate) exceeded(id string, l rateLimit, part float64, after time.Duration, now time.Time) error {
	return &Exceeded{Tenant: id, Limit: l.name, value: l.limit, use: l.meter.rate(now) / part, part: part, After: after, Samples: int(x.perRequest)}
}

// rateLimit is one rate limit of a tenant, with its token bucket and measured rate.
type rateLimit struct {
	name   string
	limit  int64
	burst  float64
	bucket *tokenBucket
	meter  *rateMeter
}

// burst returns the burst size in samples.
func burst(l limits.Values) int64 {
	if l.BurstSamples > 0 {
		return l.BurstSamples
	}
	return defaultBurstSeconds * l.SamplesPerSecond
}

func (x *tenantRate) each() [2]rateLimit {
	return [2]rateLimit{
		{samplesPerSecond, x.limits.SamplesPerSecond, float64(burst(x.limits)), &x.samples, &x.offered},
		{newSeriesPerSecond, x.limits.NewSeriesPerSecond, seriesBurstSeconds * float64(x.limits.NewSeriesPerSecond), &x.series, &x.newSeries},
	}
}

// part returns the fraction of a tenant's rate limits that this node allows.
func (r *Limiter) part(incarnation uint64, now time.Time) float64 {
	p := r.parts.Load()
	if p == nil || now.Sub(p.at) > partsAge {
		return 1
	}
	own, ok := p.byTenant[incarnation]
	if !ok {
		own = p.rest
	}
	return min(max(own, minPart), 1)
}

// Sweep drops the state of tenants that no longer exist or have been idle for idleTimeout.
func (r *Limiter) Sweep(known func(id string) bool) {
	now := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, x := range r.tenants {
		x.mu.Lock()
		idle := now.Sub(x.seen) > idleTimeout
		x.mu.Unlock()
		if idle || !known(id) {
			delete(r.tenants, id)
		}
	}
}

// Measured returns the rates of samples, accepted or not, and of new series that a rate-limited
// tenant sent in the last minute.
func (r *Limiter) Measured(id string, began time.Time) (samples, newSeries float64) {
	x := r.known(id)
	if x == nil {
		return 0, 0
	}
	now := r.now()
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.offered.minutes.rate(now, began), x.newSeries.minutes.rate(now, began)
}

// Exceeded is the error for a request that a rate limit refuses as a whole.
type Exceeded struct {
	Tenant, Limit string
	value         int64   // the cluster-wide limit
	use           float64 // estimated cluster-wide rate per second
	part          float64 // the fraction of the tenant's samples that arrives at this node
	After         time.Duration
	Samples       int // number of samples in the tenant's last accepted request
}

// Error implements error.
func (e *Exceeded) Error() string {
	return fmt.Sprintf("tenant %q exceeds its rate limit %s: the limit is %d, the current rate is about %.0f; retry in %s seconds (%.0f%% of its samples arrive at this node)",
		e.Tenant, e.Limit, e.value, e.use, e.Seconds(), 100*e.part)
}

// longestWait is the longest time that a rate-limited sender is asked to wait. By then the limit
// will have been redistributed among the nodes.
const longestWait = time.Minute

// Seconds returns the value for the Retry-After header: the time until requests are accepted again,
// rounded up to whole seconds and capped at longestWait.
func (e *Exceeded) Seconds() string {
	wait := min(max(e.After, time.Second), longestWait)
	return strconv.FormatInt(int64((wait+time.Second-1)/time.Second), 10)
}
