package account

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Totals counts the writes to this node since it started, summed over all tenants. The cost of
// reading them does not depend on the number of tenants.
type Totals struct {
	// Acknowledged samples were stored by a quorum, Refused samples were refused permanently, and
	// Deferred samples must be retried. A request that a rate limit refused before it was read is
	// assumed to have as many samples as the tenant's previous request. Other unread requests count
	// as zero samples.
	Acknowledged, Refused, Deferred uint64
	// Writes is a non-cumulative histogram of request durations. Writes[i] is the bucket with the
	// upper bound WriteBounds()[i], and the last element counts requests slower than every bound.
	Writes []uint64
}

// WriteBounds returns the bucket upper bounds, in seconds, of the write duration histograms.
func WriteBounds() []float64 { return slices.Clone(writeBounds[:]) }

var writeBounds = [...]float64{.001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

// totals holds the counters behind Totals. They are updated once per request.
type totals struct {
	acknowledged, refused, deferred atomic.Uint64
	writes                          [len(writeBounds) + 1]atomic.Uint64
}

// Totals returns the current totals.
func (a *Account) Totals() Totals {
	t := &a.totals
	out := Totals{Acknowledged: t.acknowledged.Load(), Refused: t.refused.Load(), Deferred: t.deferred.Load(), Writes: make([]uint64, len(t.writes))}
	for k := range t.writes {
		out.Writes[k] = t.writes[k].Load()
	}
	return out
}

// answered adds a request to the duration histogram.
func (t *totals) answered(took time.Duration) {
	at, _ := slices.BinarySearch(writeBounds[:], took.Seconds())
	t.writes[at].Add(1)
}

// Read adds the samples of a decoded request to the node's totals. r holds their results; if r is
// nil, the given HTTP status applies to all of them.
func (a *Account) Read(b *wire.Batch, r *Result, status int) {
	samples := uint64(b.Samples + b.Refused.Total())
	switch {
	case r.OnlyWaits(): // held-back samples of an HA standby are counted when it retries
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

// OverRate counts a request that a rate limit refused entirely. The samples argument is the
// estimated number of its samples if the body was not read, and 0 otherwise.
func (a *Account) OverRate(tenant, limit string, samples int) {
	a.overRate.WithLabelValues(tenant, limit).Inc()
	a.activity.lose(tenant, clusterpb.TenantLoss_LIMITED_REQUESTS, limit, 1)
	a.totals.deferred.Add(uint64(samples))
}
