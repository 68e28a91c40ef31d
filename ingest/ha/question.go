package ha

import (
	"context"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// seriesToAsk returns the indexes of the series that must be checked for duplicates from another HA
// sender: all series of standbys, and series of other senders that have a late sample or a stale
// marker.
func seriesToAsk(b *wire.Batch, senders []sender) (asked []int) {
	r := wire.NewReader(b.Frames)
	for n := 0; r.Next(); n++ {
		k := b.Senders.Of[n]
		if k != wire.NoSender && (senders[k].group != nil || r.Kind() != wire.Exemplars && hasLateOrMarker(r, senders[k].lateBefore)) {
			asked = append(asked, n)
		}
	}
	return asked
}

func hasLateOrMarker(r *wire.Reader, lateBefore int64) bool {
	for range r.Samples() {
		if t, marker := r.Scrape(); marker || t < lateBefore {
			return true
		}
	}
	return false
}

// ask queries the replicas for duplicates. It returns one outcome for each sample of the given series,
// followed by one outcome for each standby sender. A standby's outcome says whether it has just
// resumed sending. The query about a standby is routed by the hash of its HA group, so that the same
// replicas see all of that standby's requests.
func (f *Filter) ask(ctx context.Context, r quorum.Request, senders []sender, asked []int, now time.Time, withLabels bool) []peerpb.Outcome {
	b := r.Batch
	size := wire.TimesBytes(len(asked)+len(senders), b.Items()+len(senders))
	if withLabels {
		size += len(b.Frames)
	}
	frames := pool.Get(size)
	defer frames.Release()
	question := &wire.Batch{Frames: frames.B, Series: make([]wire.Series, 0, len(asked)+len(senders))}
	for _, n := range asked {
		k := b.Senders.Of[n]
		question.AddTimes(b, b.Series[n], wire.Asker{ID: senders[k].id, Preferred: senders[k].group == nil}, withLabels)
		question.Senders.Of = append(question.Senders.Of, k)
	}
	for k, s := range senders {
		if s.group != nil {
			question.AddValue(xxhash.Sum64String(s.Group), -float64(s.standbyID))
			question.Senders.Of = append(question.Senders.Of, int32(k))
		}
	}
	frames.B = question.Frames
	r.Batch, r.Frames, r.Senders = question, frames, idsOf(question.Senders.Of, func(k int32) uint32 { return senders[k].preferredID })
	// A scrape is overdue only after two thirds of the failover timeout: a sample's timestamp is
	// the start of its scrape, and with default settings Prometheus sends it up to 15 seconds
	// later.
	dueBefore := now.Add(-r.Tenant.HA.Failover * 2 / 3)
	outcomes := f.cfg.Ask(ctx, r, dueBefore)
	f.askFormerRoutes(ctx, r, dueBefore, outcomes)
	return outcomes
}

const (
	// maxFormerRoutes limits the additional queries for one request. Automatic shards may double
	// several times in quick succession.
	maxFormerRoutes = 4
	// routeOverlap is how far past the end of a route its replicas are still asked for duplicates.
	// Samples within 0.4 scrape intervals are duplicates, and an interval is at most five minutes.
	routeOverlap = 2 * time.Minute
)

// askFormerRoutes repeats a query for duplicates on the replicas that a tenant had before its ring or
// its shards changed, because only those have the samples written until then. It updates the outcomes
// of the samples that they cover.
func (f *Filter) askFormerRoutes(ctx context.Context, r quorum.Request, dueBefore time.Time, outcomes []peerpb.Outcome) {
	routes := r.Tenant.FormerRoutes
	for _, route := range slices.Backward(routes[max(len(routes)-maxFormerRoutes, 0):]) {
		open := uncovered(r.Batch, outcomes, max(route.GetEndMs(), route.GetClosedMs())+routeOverlap.Milliseconds())
		if len(open) == 0 {
			return
		}
		r.Tenant.Ring, r.Tenant.Shards = route.GetRing(), int(route.GetShards())
		former := f.cfg.Ask(ctx, r, dueBefore)
		for _, k := range open {
			if former[k] == peerpb.Outcome_STORED || former[k] == peerpb.Outcome_ASK_WITH_LABELS {
				outcomes[k] = former[k]
			}
		}
	}
}

// uncovered returns the indexes of a query's samples up to the given time that are not known to be
// duplicates. It omits stale markers, because only the current replicas know whether a series has ended.
func uncovered(question *wire.Batch, outcomes []peerpb.Outcome, until int64) (indexes []int) {
	k := 0
	for r := wire.NewReader(question.Frames); r.Next(); {
		for t, v, ok := r.Sample(); ok; t, v, ok = r.Sample() {
			if v >= 0 && t <= until && outcomes[k] != peerpb.Outcome_STORED && !wire.AskerOf(v).Marker {
				indexes = append(indexes, k)
			}
			k++
		}
	}
	return indexes
}
