package ingest

import (
	"net/http"

	"github.com/muster-metrics/muster/ingest/account"
)

// Arrivals learns the outcome of senders' writes. Results of rules and waiting standbys are not reported. Its methods
// must not block.
type Arrivals interface {
	// Stored receives the newest timestamp of a request whose samples are stored.
	Stored(tenant string, newest int64)
	// Deferred reports a request that the sender must retry.
	Deferred(tenant string)
}

func (i *Ingester) reportResult(tenant string, newest int64, r *account.Result) {
	switch {
	case i.cfg.Arrivals == nil:
	case r.Deferred > 0:
		i.cfg.Arrivals.Deferred(tenant)
	case r.Stored > 0:
		i.cfg.Arrivals.Stored(tenant, newest)
	}
}

// reportFailure reports a request, or a tenant's part of it, of which nothing was stored.
func (i *Ingester) reportFailure(tenant string, status int) {
	if i.cfg.Arrivals == nil || (status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable) {
		return
	}
	if v := i.fence.Latest(); v != nil && v.Knows(tenant) { // a sender can make up any number of names
		i.cfg.Arrivals.Deferred(tenant)
	}
}
