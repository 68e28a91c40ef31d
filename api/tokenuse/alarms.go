package tokenuse

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// An expiry is announced for the last quarter of a token's life, so that short-lived tokens that are replaced in
	// time raise no alarm, and for at most maxNotice.
	maxNotice = 7 * 24 * time.Hour
	// A token is in use for inUseFor after a request, or for replacedInUseFor once its replacement has been used since.
	inUseFor         = 24 * time.Hour
	replacedInUseFor = 5 * time.Minute
	// refusedFor is the duration of the alarm after a refusal.
	refusedFor = 2 * time.Minute
	// A token was writing at its expiry if its last write was within writingFor, which includes the time that a crash
	// can lose.
	writingFor = RecentWrite + maxUnsaved
	// maxExported limits the series of the metrics.
	maxExported = 100
)

// An Alarm describes a token that is in use and expires soon, or whose requests are being refused.
type Alarm struct {
	Owned
	Use
	Refused bool
	// Critical is true if writes are refused, the token was writing when it expired, and nobody has revoked it.
	Critical bool
}

// Alarms returns the critical tokens, the other refused tokens, and then the expiring tokens, each in the order of their expiry.
func (t *Tracker) Alarms(st *state.State) (all []Alarm) {
	now := t.now()
	for k, r := range t.filter(func(r record) bool { return isWithin(r.latest(), now, inUseFor) }) {
		o := r.resolve(st, k)
		if o == nil {
			continue
		}
		isListed := st.TenantByToken(k[:]) != nil
		isValid := isListed && !state.TokenExpired(o.Token, int64(now))
		isRefused := !isValid && isWithin(r.LastRefusal(), now, refusedFor)
		wasWriting := r.Write >= model.Time(o.Token.GetExpiresMs()).Add(-writingFor)
		isCritical := isRefused && wasWriting && isWithin(r.RefusedWrite, now, refusedFor) && (isListed || r.awaitsRevocation())
		if isRefused || (isValid && t.ExpiresInUse(st.Tenant(o.Tenant), o.Token)) {
			all = append(all, Alarm{*o, r.Use, isRefused, isCritical})
		}
	}
	rank := map[bool]int{true: 0, false: 1}
	slices.SortFunc(all, func(a, b Alarm) int {
		return cmp.Or(
			cmp.Compare(rank[a.Critical], rank[b.Critical]),
			cmp.Compare(rank[a.Refused], rank[b.Refused]),
			cmp.Compare(a.Token.GetExpiresMs(), b.Token.GetExpiresMs()),
			cmp.Compare(a.Token.GetId(), b.Token.GetId()),
		)
	})
	return all
}

// ExpiresInUse reports whether a tenant's token expires soon although clients still depend on it.
func (t *Tracker) ExpiresInUse(tenant *clusterpb.Tenant, token *clusterpb.TenantToken) bool {
	now := t.now()
	end := model.Time(token.GetExpiresMs())
	notice := min(end.Sub(model.Time(token.GetCreatedMs()))/4, maxNotice)
	if end <= now || end > now.Add(notice) {
		return false
	}
	last := t.Of(token).Last()
	if next := state.ReplacementOf(tenant, token); next != nil && t.Of(next).Last() > last {
		return isWithin(last, now, replacedInUseFor)
	}
	return isWithin(last, now, inUseFor)
}

func isWithin(at, now model.Time, age time.Duration) bool {
	return at != 0 && at >= now.Add(-age) && at <= now.Add(maxClockLead)
}

var (
	expiresDesc = prometheus.NewDesc("muster_tenant_token_expires_timestamp_seconds",
		"Expiry of a tenant token that is in use. Exported for the last quarter of the token's life, and for at most a week.",
		[]string{"tenant", "token", "name"}, nil)
	refusedDesc = prometheus.NewDesc("muster_tenant_token_refused",
		"1 for an expired or revoked tenant token whose requests got 401 in the last two minutes.",
		[]string{"tenant", "token", "name"}, nil)
	criticalDesc = prometheus.NewDesc("muster_tenant_token_refusal_critical",
		"For a refused tenant token: 1 if it expired while writing, is not revoked, and still gets writes, otherwise 0.",
		[]string{"tenant", "token", "name"}, nil)
)

// Describe implements prometheus.Collector.
func (*Tracker) Describe(out chan<- *prometheus.Desc) {
	out <- expiresDesc
	out <- refusedDesc
	out <- criticalDesc
}

// Collect implements prometheus.Collector.
func (t *Tracker) Collect(out chan<- prometheus.Metric) {
	all := t.Alarms(t.cfg.State())
	for _, a := range all[:min(len(all), maxExported)] {
		labels := []string{a.Tenant, a.Token.GetId(), a.Token.GetName()}
		if a.Refused {
			out <- prometheus.MustNewConstMetric(refusedDesc, prometheus.GaugeValue, 1, labels...)
			critical := 0.0
			if a.Critical {
				critical = 1
			}
			out <- prometheus.MustNewConstMetric(criticalDesc, prometheus.GaugeValue, critical, labels...)
		} else {
			out <- prometheus.MustNewConstMetric(expiresDesc, prometheus.GaugeValue, float64(a.Token.GetExpiresMs())/1000, labels...)
		}
	}
}
