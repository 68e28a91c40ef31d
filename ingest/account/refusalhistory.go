package account

import (
	"container/list"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"
)

const (
	// refusalSpan is the period within which refusals with the same sender and reason are merged
	// into one entry.
	refusalSpan = 10 * time.Minute
	// refusalAge is how long refusals are kept.
	refusalAge = time.Hour
	// maxTenantRefusals and maxRefusals limit the number of entries per tenant and in total. An
	// entry uses about a kilobyte, because its texts are truncated, plus the size of series_per_metric.
	maxTenantRefusals = 100
	maxRefusals       = 10_000
)

// Refusal summarizes the writes of one sender that were refused for one reason.
type Refusal struct {
	Time    time.Time // time of the most recent refusal
	Reason  string
	Samples int    // number of refused samples; 0 if they were not counted
	Series  string // an example series, truncated; "" if the whole request was refused
	Detail  string // description of the problem and advice on how to fix it
	From    string // the sender's address
	Split   bool   // see Source.Split

	since time.Time
}

// refusalHistory keeps the most recent refusals of each tenant, so that its owner can diagnose
// them. When it is full, it evicts the tenants whose last refusal is oldest. The zero value is
// empty.
type refusalHistory struct {
	mu      sync.Mutex
	tenants map[string]*list.Element
	newest  list.List // list of *tenantRefusals, most recently refused tenant first
	size    int       // total number of entries across all tenants
}

type tenantRefusals struct {
	tenant  string
	entries []Refusal // ordered from oldest to newest
}

func (h *refusalHistory) add(tenant string, r Refusal) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at := h.tenants[tenant]
	if at == nil {
		if h.tenants == nil {
			h.tenants = map[string]*list.Element{}
		}
		at = h.newest.PushFront(&tenantRefusals{tenant: tenant})
		h.tenants[tenant] = at
	}
	h.newest.MoveToFront(at)
	of := at.Value.(*tenantRefusals)
	r.since = r.Time
	same := slices.IndexFunc(of.entries, func(old Refusal) bool {
		return old.Reason == r.Reason && old.From == r.From && r.Time.Sub(old.since) < refusalSpan
	})
	switch {
	case same >= 0:
		r.since, r.Samples = of.entries[same].since, r.Samples+of.entries[same].Samples
		of.entries = slices.Delete(of.entries, same, same+1)
	case len(of.entries) == maxTenantRefusals:
		of.entries = slices.Delete(of.entries, 0, 1)
	default:
		h.size++
	}
	of.entries = append(of.entries, r)
	for h.size > maxRefusals {
		h.forgetOldest()
	}
}

// forgetOldest evicts the tenant whose last refusal is oldest.
func (h *refusalHistory) forgetOldest() {
	of := h.newest.Remove(h.newest.Back()).(*tenantRefusals)
	delete(h.tenants, of.tenant)
	h.size -= len(of.entries)
}

// of returns a tenant's refusals since the given time, newest first.
func (h *refusalHistory) of(tenant string, since time.Time) []Refusal {
	h.mu.Lock()
	defer h.mu.Unlock()
	at := h.tenants[tenant]
	if at == nil {
		return nil
	}
	var out []Refusal
	for _, r := range slices.Backward(at.Value.(*tenantRefusals).entries) {
		if r.Time.After(since) {
			out = append(out, r)
		}
	}
	return out
}

// sweep evicts the tenants that have had no refusal since the given time.
func (h *refusalHistory) sweep(since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for last := h.newest.Back(); last != nil; last = h.newest.Back() {
		entries := last.Value.(*tenantRefusals).entries
		if entries[len(entries)-1].Time.After(since) {
			return
		}
		h.forgetOldest()
	}
}

// metricFirst moves the metric name in front of the braces: {__name__="up", job="node"} becomes
// up{job="node"}.
func metricFirst(series string) string {
	rest, ok := strings.CutPrefix(series, `{__name__="`)
	name, rest, found := strings.Cut(rest, `"`)
	if !ok || !found || !model.LegacyValidation.IsValidMetricName(name) {
		return series
	}
	if rest == "}" {
		return name
	}
	return name + "{" + strings.TrimPrefix(rest, ", ")
}

// Refusals returns this node's refusals of a tenant's writes in the last hour, newest first.
func (a *Account) Refusals(tenant string) []Refusal {
	return a.log.history.of(tenant, time.Now().Add(-refusalAge))
}
