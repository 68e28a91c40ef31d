package account

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Totals are what senders sent to this node since its start, of all tenants together. Reading
// them takes the same time for any number of tenants.
type Totals struct {
	// Acknowledged samples are held by a quorum, Refused ones can never be stored, and Deferred
	// ones have to be sent again. A request that was refused before it was read counts with the
	// samples of the tenant's request before, if the tenant has a rate limit, and else with none.
	Acknowledged, Refused, Deferred uint64
	// Writes counts the requests by the time that they took. Each count belongs to the bound of
	// WriteBounds at the same place and does not include the counts before it; the last one, which
	// has no bound, is that of slower requests.
	Writes []uint64
}

// WriteBounds are the upper bounds, in seconds, of the histograms of the time that writes took.
func WriteBounds() []float64 { return slices.Clone(writeBounds[:]) }

var writeBounds = [...]float64{.001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

// totals are counted once for each request.
type totals struct {
	acknowledged, refused, deferred atomic.Uint64
	writes                          [len(writeBounds) + 1]atomic.Uint64
}

// Totals returns the counts until now.
func (a *Account) Totals() Totals {
	t := &a.totals
	out := Totals{Acknowledged: t.acknowledged.Load(), Refused: t.refused.Load(), Deferred: t.deferred.Load(), Writes: make([]uint64, len(t.writes))}
	for k := range t.writes {
		out.Writes[k] = t.writes[k].Load()
	}
	return out
}

// answered counts a request by the time that it took.
func (t *totals) answered(took time.Duration) {
	at, _ := slices.BinarySearch(writeBounds[:], took.Seconds())
	t.writes[at].Add(1)
}

// Read counts the samples of a request that was read: r has what became of each. If it is nil, all got
// the same status, or will.
func (a *Account) Read(b *wire.Batch, r *Result, status int) {
	samples := uint64(b.Samples + b.Refused.Total())
	switch {
	case r.OnlyWaits(): // they are counted when they come again
	case r != nil:
		a.totals.acknowledged.Add(uint64(r.Stored))
		a.totals.refused.Add(uint64(r.Refused))
		a.totals.deferred.Add(uint64(r.Deferred))
	case Retryable(status):
		a.totals.deferred.Add(samples)
	default:
		a.totals.refused.Add(samples)
	}
}

// OverRate counts a request that a rate limit refused as a whole. samples is how many it probably had, if
// it was not read.
func (a *Account) OverRate(tenant, limit string, samples int) {
	a.overRate.WithLabelValues(tenant, limit).Inc()
	a.activity.lose(tenant, clusterpb.TenantLoss_LIMITED_REQUESTS, limit, 1)
	a.totals.deferred.Add(uint64(samples))
}
