package rate

import (
	"context"
	"errors"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// leaseWait is how long a request waits for tokens from the leader. After that the request is
	// accepted, because losing samples is worse than exceeding a limit.
	leaseWait = 2 * time.Second
	// emptyTime is how long requests are refused without contacting the leader after it had no
	// tokens, unless a heartbeat response grants new tokens.
	emptyTime = time.Second
	// leaseAhead is the number of seconds of steady use for which a node leases tokens in advance.
	// It is longer than the heartbeat interval.
	leaseAhead = 2
	// leaseMemory is how long after a tenant's last write a node keeps sending token requests for
	// it in heartbeats.
	leaseMemory = 10 * time.Second
)

// tenantTokens holds the tokens that this node has leased for one tenant. The leader keeps one
// bucket for the whole cluster, so a tenant can use its full limit through any node. A node without
// tokens requests them from the leader, which takes one heartbeat round trip.
type tenantTokens struct {
	// used is the total number of tokens consumed so far. Tokens are available while it
	// is below the granted total.
	used, granted uint64
	from, until   time.Time
	// credit is the number of refunded tokens, which requests spend before the lease. A refund never lowers
	// used, because the leader would take that for a restart and charge all of it again.
	credit uint64
	// uses holds the tokens consumed per second in the last three seconds, newest first.
	// The field named second is the Unix time of the newest entry.
	uses   [3]uint64
	second int64

	// waiting is the total number of tokens that the waiting requests need, and the least
	// field is the number that the smallest request needs.
	waiting, least uint64
	// asked is the sequence number of the last request that started waiting for tokens.
	// The leader has responded to all requests up to the sequence number answeredTo.
	asked, answeredTo uint64
	changed           chan struct{}
	// emptyUntil is the time until which requests are refused for lack of tokens. The wait field is
	// the leader's estimate of the time until tokens are available.
	emptyUntil time.Time
	wait       time.Duration
	// unlisted is true if the tenant was omitted from the last heartbeat, which reports at most
	// maxDemands tenants.
	unlisted bool
}

// available returns the number of unused tokens in the current lease and the credit.
func (l *tenantTokens) available(now time.Time) uint64 {
	if l.used >= l.granted || now.After(l.until) {
		return l.credit
	}
	return l.credit + l.granted - l.used
}

// beyondCredit returns how many of n tokens the credit does not cover.
func (l *tenantTokens) beyondCredit(n uint64) uint64 { return n - min(n, l.credit) }

// use consumes n tokens, even if fewer are available.
func (l *tenantTokens) use(now time.Time, n uint64) {
	l.roll(now)
	leased := l.beyondCredit(n)
	l.credit -= n - leased
	l.used += leased
	l.uses[0] += leased
}

func (l *tenantTokens) roll(now time.Time) {
	switch now.Unix() - l.second {
	case 0:
		return
	case 1:
		l.uses = [3]uint64{0, l.uses[0], l.uses[1]}
	case 2:
		l.uses = [3]uint64{0, 0, l.uses[0]}
	default:
		l.uses = [3]uint64{}
	}
	l.second = now.Unix()
}

// addWaiting registers a request that waits for n tokens, and returns its sequence number. Call
// removeWaiting afterwards.
func (l *tenantTokens) addWaiting(n uint64) (number uint64) {
	if l.waiting == 0 || n < l.least {
		l.least = n
	}
	l.waiting += n
	l.asked++
	return l.asked
}

func (l *tenantTokens) removeWaiting(n uint64) {
	if l.waiting -= n; l.waiting == 0 {
		l.least = 0
	}
}

// request returns the token request for the next heartbeat. Tokens are leased in advance only for
// tenants that write every second, and at most at the rate of the limit, because leased tokens are
// unavailable to other nodes.
func (l *tenantTokens) request(now time.Time, rate uint64) *clusterpb.TokenRequest {
	l.roll(now)
	ahead := leaseAhead * min(l.uses[1], l.uses[2], rate)
	return &clusterpb.TokenRequest{Used: l.used, Wanted: ahead + l.waiting, Least: l.least, Asked: l.asked}
}

// answer applies the leader's response to a token request. It ignores a response that is older than
// the last one applied.
func (l *tenantTokens) answer(r *clusterpb.TokenRequest, a *clusterpb.TokenLease, asked, now time.Time) {
	if asked.Before(l.from) {
		return
	}
	l.granted, l.from, l.until, l.wait = r.Used+a.Tokens, asked, asked.Add(leaseTime), time.Duration(a.WaitMs)*time.Millisecond
	l.answeredTo = max(l.answeredTo, r.Asked)
	if a.Tokens > 0 {
		l.emptyUntil = time.Time{}
	} else if r.Wanted > 0 {
		l.emptyUntil = now.Add(emptyTime)
	}
	l.wake()
}

// nextAnswer returns a channel that is closed when the leader's next response arrives.
func (l *tenantTokens) nextAnswer() <-chan struct{} {
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return l.changed
}

func (l *tenantTokens) wake() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// errNoTokens means that the whole cluster has no tokens left for the tenant.
var errNoTokens = errors.New("no rate limit tokens are left")

// takeTokens consumes n tokens for a request, and requests more from the leader if there are too
// few. The caller holds x.mu, which is released while waiting.
func (r *Limiter) takeTokens(ctx context.Context, x *tenantRate, n uint64) error {
	timeout := time.NewTimer(leaseWait)
	defer timeout.Stop()
	for {
		now := r.now()
		switch {
		case x.available(now) >= n, r.noLeader(x, now):
			x.use(now, n)
			return nil
		case now.Before(x.emptyUntil):
			return errNoTokens
		}
		if err := r.askLeader(ctx, x, n, timeout.C); err != nil {
			return err
		}
	}
}

// askLeader waits until the leader has responded to a request for n tokens. The caller holds x.mu,
// which is released while waiting.
func (r *Limiter) askLeader(ctx context.Context, x *tenantRate, n uint64, timeout <-chan time.Time) error {
	number := x.addWaiting(n)
	defer x.removeWaiting(n)
	for x.answeredTo < number && !r.noLeader(x, r.now()) {
		answered := x.nextAnswer()
		x.mu.Unlock()
		r.requestHeartbeat()
		select {
		case <-answered:
		case <-timeout:
			r.leaderSilent.Store(true) // the flag is cleared when the leader next responds
		case <-ctx.Done():
		}
		x.mu.Lock()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// reportTime, multiplied by the number of tenants in a heartbeat, is the delay before an early
// heartbeat. Reporting one tenant costs the node and the leader a tenth of reportTime, so the delay
// bounds their load.
const reportTime = 20 * time.Microsecond

// requestHeartbeat schedules an early heartbeat, because writes that need tokens cannot wait for
// the next regular one. A heartbeat reports all tenants, so it serves the waiting writes of many
// tenants at once.
func (r *Limiter) requestHeartbeat() {
	if !r.requested.CompareAndSwap(false, true) {
		return
	}
	send := func() {
		r.requested.Store(false)
		r.heartbeat()
	}
	if pause := time.Duration(r.listedTenants.Load()) * reportTime; pause < time.Millisecond { // the delay is too short to be worth a timer
		send()
	} else {
		time.AfterFunc(pause, send)
	}
}

// noLeader reports whether this node currently cannot lease the tenant's tokens from a leader. It
// then uses a local token bucket.
func (r *Limiter) noLeader(x *tenantRate, now time.Time) bool {
	at := r.lastLease.Load()
	return x.unlisted || r.leaderSilent.Load() || at == nil || now.Sub(*at) > partsAge
}

// TokenRequests returns the token requests of all recently active tenants.
func (r *Limiter) TokenRequests() []*clusterpb.TokenRequest {
	now := r.now()
	r.mu.RLock()
	defer r.mu.RUnlock()
	var all []*clusterpb.TokenRequest
	for _, x := range r.tenants {
		x.mu.Lock()
		if x.limits.SamplesPerSecond > 0 && (x.waiting > 0 || now.Sub(x.seen) < leaseMemory) {
			if x.unlisted = len(all) == maxDemands; x.unlisted {
				x.wake()
			} else {
				rate := uint64(x.limits.SamplesPerSecond)
				t := x.request(now, rate)
				t.Tenant, t.Rate, t.Burst = x.incarnation, rate, uint64(burst(x.limits))
				all = append(all, t)
			}
		}
		x.mu.Unlock()
	}
	r.listedTenants.Store(int64(len(all)))
	return all
}

// SetLeases applies the leader's responses to the requests from TokenRequests. The asked argument
// is the time at which the requests were made.
func (r *Limiter) SetLeases(requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time) {
	now := r.now()
	r.lastLease.Store(&now)
	r.leaderSilent.Store(false)
	answerOf := make(map[uint64]int, len(requests))
	for k, one := range requests {
		answerOf[one.Tenant] = k
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, x := range r.tenants {
		x.mu.Lock()
		if k, ok := answerOf[x.incarnation]; ok && k < len(answers) {
			x.answer(requests[k], answers[k], asked, now)
		}
		x.mu.Unlock()
	}
}
