package rate

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// leaseTime is how long a lease is valid after it was requested. It spans several heartbeats, so
// that a node with steady traffic never waits for tokens.
const leaseTime = 3 * time.Second

// Pool holds the token buckets of all tenants of the cluster. Only the leader's pool is used. A
// tenant starts with a full bucket. The zero value is ready to use.
//
// In any period of length t, a tenant gets at most Burst + Rate × t tokens, plus the excess that
// its last request needed. Tokens that are leased but not yet used are not leased to another node.
type Pool struct {
	mu      sync.Mutex
	tenants map[uint64]*tenantPool
	swept   time.Time
}

// tenantPool holds the token bucket and the leases of one tenant.
type tenantPool struct {
	bucket tokenBucket
	nodes  map[string]*nodeTokens
}

// nodeTokens is one node's lease of a tenant's tokens.
type nodeTokens struct {
	at     time.Time
	used   uint64
	leased float64
	// open is the number of tokens that the node may still use, and the missing field is
	// the number that it requested but did not get.
	open, missing float64
}

// Lease returns one lease for each of a node's token requests, in order. One token pays for one
// sample.
func (p *Pool) Lease(node string, requests []*clusterpb.TokenRequest, now time.Time) []*clusterpb.TokenLease {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.swept) > time.Minute {
		p.sweep(now)
	}
	out := make([]*clusterpb.TokenLease, len(requests))
	for i, r := range requests {
		t := p.tenants[r.Tenant]
		if t == nil {
			t = &tenantPool{nodes: map[string]*nodeTokens{}}
			p.tenants[r.Tenant] = t
		}
		out[i] = t.lease(node, r, now)
	}
	return out
}

// sweep drops the tenants that have requested no tokens for idleTimeout. The caller holds mu.
func (p *Pool) sweep(now time.Time) {
	p.swept = now
	if p.tenants == nil {
		p.tenants = map[uint64]*tenantPool{}
	}
	for id, t := range p.tenants {
		if now.Sub(t.bucket.at) > idleTimeout {
			delete(p.tenants, id)
		}
	}
}

func (t *tenantPool) lease(node string, r *clusterpb.TokenRequest, now time.Time) *clusterpb.TokenLease {
	t.bucket.refill(now, float64(r.Rate), float64(r.Burst))
	n := t.nodes[node]
	if n == nil || now.Sub(n.at) > leaseMemory { // do not charge the tokens that the node has used so far: another leader may have charged them
		n = &nodeTokens{used: r.Used}
		t.nodes[node] = n
	}
	spent := float64(r.Used - n.used)
	if r.Used < n.used { // the usage counter went down, so the node has restarted
		spent = float64(r.Used)
	}
	t.bucket.level -= spent
	free, missing := t.bucket.level, float64(r.Wanted)
	for _, other := range t.nodes {
		if other != n && now.Sub(other.at) <= leaseTime {
			free -= other.open
			missing += other.missing
		}
	}
	given := min(portion(free, float64(r.Wanted), missing, float64(r.Least)), float64(r.Wanted))
	// The node keeps using its previous lease until this response arrives.
	n.open = max(given, n.leased-spent)
	n.at, n.used, n.leased, n.missing = now, r.Used, given, float64(r.Wanted)-given
	if given >= 1 || r.Wanted == 0 {
		return &clusterpb.TokenLease{Tokens: uint64(given)}
	}
	return &clusterpb.TokenLease{WaitMs: uint64(t.bucket.wait(float64(r.Rate)).Milliseconds())}
}

// portion returns how many of the free tokens a node gets. The missing argument is the unmet demand
// of all nodes together. While any tokens are free, a node gets enough for its smallest request, so
// a request larger than the bucket is delayed rather than refused forever.
func portion(free, wanted, missing, least float64) float64 {
	switch {
	case free <= 0:
		return 0
	case missing <= free:
		return wanted
	}
	return max(free*wanted/missing, least)
}
