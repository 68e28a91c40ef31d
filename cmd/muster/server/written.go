package server

import (
	"time"

	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/ingest/account"
)

// written adapts this node's per-tenant write statistics to usage.Writes.
type written struct{ account *account.Account }

// Written implements usage.Writes.
func (w written) Written(f func(string, usage.Written)) {
	w.account.Activities(func(tenant string, a account.Activity) { f(tenant, usage.Written(a)) })
}

// WrittenBy implements usage.Writes.
func (w written) WrittenBy(tenant string) usage.Written {
	return usage.Written(w.account.Activity(tenant))
}

// WrittenByMinute implements usage.Writes.
func (w written) WrittenByMinute(tenant string) (end time.Time, acknowledged, refused []uint64) {
	h := w.account.ActivityHistory(tenant)
	return h.End, h.Acknowledged, h.Refused
}
