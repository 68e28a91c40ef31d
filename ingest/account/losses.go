package account

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// lossReasons describes the HTTP statuses after which senders drop the whole request.
var lossReasons = map[int]string{
	http.StatusBadRequest:            "400 malformed request",
	http.StatusUnauthorized:          "401 missing or invalid credential",
	http.StatusForbidden:             "403 tenant may not write",
	http.StatusNotFound:              "404 unknown path",
	http.StatusRequestEntityTooLarge: "413 request too large",
	http.StatusUnsupportedMediaType:  "415 unsupported type or encoding",
}

// maxLosingTenants limits the number of tenants that Losses examines, because it is called every
// second.
const maxLosingTenants = 1000

// losses counts, per minute, one kind of data loss other than individually refused samples: refused
// requests, rate-limited requests, or samples dropped by relabelling.
type losses struct {
	kind   clusterpb.TenantLoss_Kind
	reason string
	minutes
}

// losingTenants is the set of tenants that have lost data recently. The zero value is empty.
type losingTenants struct {
	mu      sync.Mutex
	tenants map[string]*activity
}

// lose counts n requests or samples that a tenant has lost. The tenant argument is "" if the tenant
// does not exist or the sender is not authenticated.
func (l *activityLog) lose(tenant string, kind clusterpb.TenantLoss_Kind, reason string, n int) {
	a := l.lockAny(tenant)
	at := slices.IndexFunc(a.lost, func(o losses) bool { return o.kind == kind && o.reason == reason })
	if at < 0 {
		at, a.lost = len(a.lost), append(a.lost, losses{kind: kind, reason: reason})
	}
	*a.lost[at].at(a.minute) += uint32(n)
	intended := kind == clusterpb.TenantLoss_DROPPED_SAMPLES && a.keepsSamples()
	a.mu.Unlock()
	if intended {
		return
	}
	l.losing.mu.Lock()
	defer l.losing.mu.Unlock()
	if l.losing.tenants == nil {
		l.losing.tenants = map[string]*activity{}
	}
	if len(l.losing.tenants) < maxLosingTenants {
		l.losing.tenants[tenant] = a
	}
}

// keepsSamples reports whether the tenant's relabel rules have kept a sample in this minute or the one before.
func (a *activity) keepsSamples() bool { return a.keptIn >= a.minute-1 }

// Relabeled counts the samples that a tenant's relabel rules dropped, and records whether the rules
// kept any. The given tenant may differ from the tenant that sent the request, and is "" if it does
// not exist.
func (a *Account) Relabeled(tenant string, dropped int, keptAny bool) {
	a.Remember(tenant)
	if keptAny {
		of := a.activity.lockAny(tenant)
		of.keptIn = of.minute
		of.mu.Unlock()
	}
	if dropped > 0 {
		a.relabel.WithLabelValues(tenant).Add(float64(dropped))
		a.activity.lose(tenant, clusterpb.TenantLoss_DROPPED_SAMPLES, "", dropped)
	}
}

// TLSFailed counts a connection or a request that failed because of TLS. The number of distinct reasons must be small.
func (a *Account) TLSFailed(reason string) {
	a.activity.lose("", clusterpb.TenantLoss_TLS_FAILURES, reason, 1)
}

// Losses returns the tenants that lost the most data in the current and the previous minute,
// through refused requests, rate limits or relabelling. It returns at most the given number of
// entries for each of these causes.
func (a *Account) Losses(most int) []*clusterpb.TenantLoss {
	l := a.activity
	minute := minuteOf(l.now())
	var all []*clusterpb.TenantLoss
	l.losing.mu.Lock()
	maps.DeleteFunc(l.losing.tenants, func(tenant string, of *activity) bool {
		before := len(all)
		all = of.appendLosses(all, tenant, minute)
		return len(all) == before
	})
	l.losing.mu.Unlock()
	slices.SortFunc(all, func(x, y *clusterpb.TenantLoss) int {
		return cmp.Or(cmp.Compare(y.Count, x.Count), cmp.Compare(x.Tenant, y.Tenant), cmp.Compare(x.Reason, y.Reason))
	})
	seen := map[clusterpb.TenantLoss_Kind]int{}
	return slices.DeleteFunc(all, func(one *clusterpb.TenantLoss) bool {
		seen[one.Kind]++
		return seen[one.Kind] > most
	})
}

func (a *activity) appendLosses(to []*clusterpb.TenantLoss, tenant string, minute int64) []*clusterpb.TenantLoss {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.roll(minute)
	for k := range a.lost {
		one := &a.lost[k]
		n := uint64(*one.at(minute)) + uint64(*one.at(minute - 1))
		if n > 0 && (one.kind != clusterpb.TenantLoss_DROPPED_SAMPLES || !a.keepsSamples()) {
			to = append(to, &clusterpb.TenantLoss{Tenant: tenant, Kind: one.kind, Reason: one.reason, Count: n})
		}
	}
	return to
}

// addLosses adds the refused requests and dropped samples of the last hour to the given Activity.
// The caller holds mu.
func (a *activity) addLosses(out *Activity) {
	for k := range a.lost {
		one, reason := &a.lost[k], a.lost[k].reason
		if one.kind == clusterpb.TenantLoss_DROPPED_SAMPLES {
			out.Dropped = one.sum()
			continue
		}
		if one.kind == clusterpb.TenantLoss_LIMITED_REQUESTS {
			reason = "429 over " + reason
		}
		if out.RefusedRequests == nil {
			out.RefusedRequests = map[string]uint64{}
		}
		out.RefusedRequests[reason] = one.sum()
	}
}
