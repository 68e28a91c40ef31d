package usage

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// Tenant describes one tenant's usage of the cluster.
type Tenant struct {
	ID    string `json:"id"`
	State string `json:"state"`
	Ring  string `json:"ring"`
	// Series is the number of active series, each counted once. NewSeries is how many of them were
	// created in the last hour.
	Series    int64 `json:"series"`
	NewSeries int64 `json:"new_series"`
	// SamplesPerSecond is the rate of acknowledged samples in the last minute.
	SamplesPerSecond float64 `json:"samples_per_second"`
	// Refused counts the samples that were permanently refused in the last hour.
	Refused         uint64    `json:"refused"`
	RefusedByReason []Refused `json:"refused_by_reason"`
	// RefusedRequests counts the requests that were refused entirely with a 4xx status in the last
	// hour, by reason. Their samples are not included in Refused.
	RefusedRequests map[string]uint64 `json:"refused_requests,omitempty"`
	// Dropped counts the samples that relabel rules dropped in the last hour.
	Dropped uint64 `json:"dropped"`
	// Limits lists the tenant's configured cluster-wide limits and their usage.
	Limits []Limit `json:"limits"`
	// MemoryBytes and DiskBytes are summed over all replicas.
	MemoryBytes int64 `json:"memory_bytes"`
	DiskBytes   int64 `json:"disk_bytes"`
	// BucketBytes is the size of all blocks in the bucket that have the tenant's label. It is nil
	// if they have not been counted yet, or if there is no bucket.
	BucketBytes *int64 `json:"bucket_bytes"`
}

// Refused is the number of samples that were refused for one reason.
type Refused struct {
	Reason  string `json:"reason"`
	Samples uint64 `json:"samples"`
}

// Limit is one of a tenant's limits and its current usage.
type Limit struct {
	Limit string  `json:"limit"`
	Used  float64 `json:"used"`
	Of    int64   `json:"of"`
	// Metric is set for the limit series_per_metric.
	Metric string `json:"metric,omitempty"`
}

// OneTenant is a tenant's current usage together with its per-minute history for the last hour.
type OneTenant struct {
	Tenant
	Missing []string `json:"missing"`
	History History  `json:"history"`
}

func tenantOf(st *state.State, t *clusterpb.Tenant, u *tenantUsage) Tenant {
	out := Tenant{
		ID: t.GetId(), State: state.TenantStateText(t.GetState()),
		Series: u.Series, NewSeries: u.NewSeries, SamplesPerSecond: rounded(u.SamplesPerSecond),
		Refused: u.refused(), RefusedByReason: []Refused{}, Limits: limitsOf(st, t, u),
		RefusedRequests: u.RefusedRequests, Dropped: u.Dropped,
		MemoryBytes: u.Memory, DiskBytes: u.Disk, BucketBytes: u.Bucket,
	}
	if r := st.RingByID(t.GetRoute().GetRing()); r != nil {
		out.Ring = r.Spec.GetName()
	}
	for reason, n := range u.Refused {
		out.RefusedByReason = append(out.RefusedByReason, Refused{reason, n})
	}
	slices.SortFunc(out.RefusedByReason, func(a, b Refused) int {
		return cmp.Or(cmp.Compare(b.Samples, a.Samples), cmp.Compare(a.Reason, b.Reason))
	})
	return out
}

// limitsOf returns a tenant's configured limits with their current usage.
func limitsOf(st *state.State, t *clusterpb.Tenant, u *tenantUsage) []Limit {
	set := st.TenantConfig(t).Limits
	out := []Limit{}
	for _, l := range loadLimits(set, u) {
		if l.Of > 0 {
			out = append(out, l)
		}
	}
	return append(out, metricsNearLimit(u.Metrics, set.SeriesPerMetric)...)
}

// loadLimits returns the limits of series and rates with their current usage, including the limits that are not set.
func loadLimits(set limits.Values, u *tenantUsage) []Limit {
	return []Limit{
		{Limit: "active_series", Used: float64(u.Series), Of: set.ActiveSeries},
		{Limit: "new_series_per_second", Used: rounded(u.NewSeriesPerSecond), Of: set.NewSeriesPerSecond},
		{Limit: "samples_per_second", Used: rounded(max(u.OfferedSamples, u.SamplesPerSecond)), Of: set.SamplesPerSecond},
	}
}

// fullest returns the highest fraction that a tenant uses of any of its limits.
func fullest(all []Limit) (part float64) {
	for _, l := range all {
		part = max(part, l.Used/float64(l.Of))
	}
	return part
}

func rounded(rate float64) float64 { return math.Round(rate*10) / 10 }

// tenantQuery requests the usage of one tenant.
type tenantQuery struct {
	moment
	Tenant string
	// Own is true if the tenant itself asks. Its disk usage is then not measured again.
	Own bool
}

type tenantAnswer struct {
	Use     tenantUsage
	History hour
}

func (r *Reporter) localTenant(ctx context.Context, q tenantQuery) (out tenantAnswer, err error) {
	st := r.cfg.State()
	t := st.Tenant(q.Tenant)
	if t == nil { // the tenant is not in this node's control state yet
		return out, nil
	}
	if !q.Own {
		r.cfg.Store.Usage().MeasureDisk(keyOf(t))
	}
	out.Use, err = r.measureTenant(ctx, t, newParts(st, r.cfg.Self, q.moment), r.cfg.Writes.WrittenBy(q.Tenant))
	out.History = r.hourOf(t)
	return out, err
}

// Tenant handles GET /api/v1/tenants/{id}/usage.
func (r *Reporter) Tenant(req *http.Request) (any, error) {
	st, id := r.cfg.State(), req.PathValue("id")
	if st.Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	t := st.Tenant(id)
	if t == nil {
		return nil, admin.Missing("there is no tenant %s", state.Quote(id))
	}
	return r.oneTenant(req.Context(), st, t, false), nil
}

// ForTenant returns the usage that a tenant has requested. The caller must remove what concerns the cluster.
func (r *Reporter) ForTenant(ctx context.Context, st *state.State, t *clusterpb.Tenant) OneTenant {
	return r.oneTenant(ctx, st, t, true)
}

func (r *Reporter) oneTenant(ctx context.Context, st *state.State, t *clusterpb.Tenant, own bool) OneTenant {
	call := r.tenant
	if own {
		call = r.ownTenant
	}
	answers, missing := call.DoTogether(ctx, func(answering []string) tenantQuery { return tenantQuery{r.moment(answering), t.GetId(), own} })
	var sum tenantUsage
	hours := make([]hour, 0, len(answers))
	for _, a := range answers {
		sum.addNode(a.Body.Use)
		hours = append(hours, a.Body.History)
	}
	return OneTenant{Tenant: tenantOf(st, t, &sum), Missing: append([]string{}, missing...), History: historyOf(hours, len(missing) > 0)}
}
