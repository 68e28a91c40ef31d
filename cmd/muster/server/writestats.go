package server

import (
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/ingest/account"
)

// writeStats adapts this node's per-tenant write statistics to usage.Writes and reports.Writes.
type writeStats struct{ account *account.Account }

// Written implements usage.Writes. It calls f with the statistics of each tenant that has written
// through this node in the last hour.
func (w writeStats) Written(f func(string, usage.Written)) {
	w.account.Activities(func(tenant string, a account.Activity) { f(tenant, usage.Written(a)) })
}

// WrittenBy implements usage.Writes. It returns the recent write statistics of one tenant.
func (w writeStats) WrittenBy(tenant string) usage.Written {
	return usage.Written(w.account.Activity(tenant))
}

// WrittenByMinute implements usage.Writes. It returns a tenant's acknowledged and refused samples for
// each minute of the last hour.
func (w writeStats) WrittenByMinute(tenant string) (end time.Time, acknowledged, refused []uint64) {
	h := w.account.ActivityHistory(tenant)
	return h.End, h.Acknowledged, h.Refused
}

// Senders implements reports.Writes.
func (w writeStats) Senders(tenant string, limit int) (out []admin.Sender, total int) {
	top, total := w.account.Senders(tenant, limit)
	for _, s := range top {
		out = append(out, admin.Sender{
			Tenant: s.Tenant, From: s.From, Client: s.Client, Protocol: s.Protocol,
			SamplesPerSecond: s.SamplesPerSecond, Refused: s.Refused, Last: s.Last,
		})
	}
	return out, total
}

// Refusals implements reports.Writes.
func (w writeStats) Refusals(tenant string) (out []admin.Refusal) {
	for _, r := range w.account.Refusals(tenant) {
		out = append(out, admin.Refusal{Time: r.Time, Reason: r.Reason, Samples: r.Samples, Series: r.Series, Detail: r.Detail, From: r.From, Split: r.Split})
	}
	return out
}
