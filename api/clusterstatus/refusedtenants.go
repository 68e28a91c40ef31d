package clusterstatus

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxNamedTenants limits how many tenants get an individual warning about refused samples.
const maxNamedTenants = 3

// addRefusals warns about tenants whose samples are refused permanently, which makes senders drop
// them. It ignores a rate below one sample per second that is also below 1% of the tenant's
// acknowledged rate.
func (o *Status) addRefusals(healths []*clusterpb.Health) {
	of := map[string]*clusterpb.RefusedTenant{}
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		for _, r := range h.GetReport().GetRefusedTenants() {
			sum := of[r.GetTenant()]
			if sum == nil {
				sum = &clusterpb.RefusedTenant{Tenant: r.GetTenant(), Reason: r.GetReason()}
				of[r.GetTenant()] = sum
			}
			sum.RefusedPerSecond += r.GetRefusedPerSecond()
			sum.AcknowledgedPerSecond += r.GetAcknowledgedPerSecond()
		}
	}
	maps.DeleteFunc(of, func(_ string, r *clusterpb.RefusedTenant) bool {
		return r.GetRefusedPerSecond() < 1 && 100*r.GetRefusedPerSecond() < r.GetAcknowledgedPerSecond()
	})
	all := slices.SortedFunc(maps.Values(of), func(a, b *clusterpb.RefusedTenant) int {
		return cmp.Or(cmp.Compare(b.GetRefusedPerSecond(), a.GetRefusedPerSecond()), cmp.Compare(a.GetTenant(), b.GetTenant()))
	})
	for _, r := range all[:min(len(all), maxNamedTenants)] {
		o.warn(alarmRefusedSamples, []Step{{When: "shows what was refused, and why", Command: "muster tenant usage " + r.GetTenant()}},
			"tenant %s: %s samples per second are refused, and their sender drops them: %s",
			r.GetTenant(), rateText(r.GetRefusedPerSecond()), r.GetReason())
	}
	if more := len(all) - maxNamedTenants; more > 0 {
		o.warn(alarmRefusedSamples, []Step{{Command: "muster top"}}, "samples of %d more tenants are refused", more)
	}
}

// rateText formats a rate with at least two digits and no exponent.
func rateText(perSecond float64) string {
	if perSecond >= 10 {
		return strconv.FormatFloat(perSecond, 'f', 0, 64)
	}
	return strconv.FormatFloat(perSecond, 'g', 2, 64)
}

// minUnidentifiedRequests is the number of refused requests without a known tenant that triggers a
// warning. It is above one because anyone can send such a request.
const minUnidentifiedRequests = 3

// loss aggregates the nodes' reports of refused requests or dropped samples for one tenant and
// reason.
type loss struct {
	tenant, reason string
	kind           clusterpb.TenantLoss_Kind
	count          uint64
	nodes          []string
}

// lossesOf aggregates the refused requests and dropped samples that live nodes report, largest
// count first.
func lossesOf(healths []*clusterpb.Health) []loss {
	var all []loss
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		for _, r := range h.GetReport().GetTenantLosses() {
			at := slices.IndexFunc(all, func(l loss) bool {
				return l.tenant == r.GetTenant() && l.kind == r.GetKind() && l.reason == r.GetReason()
			})
			if at < 0 {
				at, all = len(all), append(all, loss{tenant: r.GetTenant(), kind: r.GetKind(), reason: r.GetReason()})
			}
			all[at].count, all[at].nodes = all[at].count+r.GetCount(), append(all[at].nodes, h.GetReport().GetNode())
		}
	}
	slices.SortStableFunc(all, func(a, b loss) int { return cmp.Or(cmp.Compare(b.count, a.count), cmp.Compare(a.tenant, b.tenant)) })
	return slices.DeleteFunc(all, func(l loss) bool { return l.tenant == "" && l.count < minUnidentifiedRequests })
}

// addLosses warns about tenants whose entire requests are refused, or whose relabel rules drop all
// samples.
func (o *Status) addLosses(healths []*clusterpb.Health) {
	named, more := map[clusterpb.TenantLoss_Kind]int{}, 0
	for _, l := range lossesOf(healths) {
		if named[l.kind]++; named[l.kind] > maxNamedTenants && l.kind != clusterpb.TenantLoss_TLS_FAILURES {
			more++
			continue
		}
		who, next := "tenant "+l.tenant, []Step{{When: "shows the counts for the last hour", Command: "muster tenant usage " + l.tenant}}
		if l.tenant == "" {
			who, next = "unidentified senders", readLog(l.nodes[0])
		}
		switch requests := state.Plural(int(l.count), "request"); l.kind {
		case clusterpb.TenantLoss_LIMITED_REQUESTS:
			o.warn(alarmRateLimit, next, "%s: %s exceeded the rate limit %s in the last two minutes, and senders fall behind", who, requests, l.reason)
		case clusterpb.TenantLoss_TLS_FAILURES:
			o.warn(alarmTLS, next, "%s refused %s in the last two minutes, which senders retry: %s", state.ShortList(l.nodes), state.Plural(int(l.count), "connection"), l.reason)
		case clusterpb.TenantLoss_DROPPED_SAMPLES:
			o.warn(alarmRelabelling, next, "%s: relabel rules dropped all samples that %s received in the last two minutes (%d)", who, strings.Join(l.nodes, ", "), l.count)
		default:
			o.warn(l.refusalKind(), next, "%s: %s refused in the last two minutes, and senders drop such requests: %s", who, requests, l.reason)
		}
	}
	if more > 0 {
		o.warn(alarmMoreRefusals, []Step{{When: "see the fields refused_requests and dropped", Command: "muster tenant usage -o json"}}, "%d more warnings about refused or dropped samples are not shown", more)
	}
}

// refusalKind returns the kind of alarm for refused requests, whose reason begins with the HTTP status.
func (l loss) refusalKind() alarmKind {
	switch {
	case strings.HasPrefix(l.reason, "401"):
		return alarmUnauthorized
	case strings.HasPrefix(l.reason, "403"):
		return alarmForbidden
	default:
		return alarmRefusedRequests
	}
}
