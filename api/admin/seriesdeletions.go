package admin

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The states of a deletion of series, in order. Its samples are hidden in all of them.
const (
	DeletionPending       = "pending"
	DeletionErasing       = "erasing"
	DeletionErasedOnNodes = "erased_on_nodes"
	DeletionErased        = "erased"
)

// SeriesDeletion describes a deletion of series and its progress. Times are in RFC 3339.
type SeriesDeletion struct {
	ID        uint64   `json:"id,omitempty"`
	Tenant    string   `json:"tenant"`
	State     string   `json:"state"`
	Selectors []string `json:"selectors"`
	// Start and End are inclusive. Start is omitted if there is no lower bound.
	Start     string `json:"start,omitempty"`
	End       string `json:"end"`
	Created   string `json:"created"`
	CreatedBy string `json:"created_by"`
	// Final is the time from which the deletion cannot be undone.
	Final          string `json:"final"`
	ErasedOnNodes  string `json:"erased_on_nodes,omitempty"`
	ErasedInBucket string `json:"erased_in_bucket,omitempty"`
	// SeriesRetention is the keep of the entry whose step the deletion is. It is omitted for an operator's deletion.
	SeriesRetention *duration `json:"series_retention,omitempty"`
	// WaitsFor describes each member that has not erased a final deletion.
	WaitsFor []string `json:"waits_for,omitempty"`
}

func seriesDeletionOf(tenant string, d *clusterpb.SeriesDeletion) *SeriesDeletion {
	exact := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano) }
	o := &SeriesDeletion{
		ID: d.GetId(), Tenant: tenant, End: exact(d.GetEndMs()), Created: timeText(d.GetCreatedMs()), CreatedBy: d.GetCreatedBy(),
		Final: timeText(d.GetFinalMs()), ErasedOnNodes: timeText(d.GetNodesErasedMs()), ErasedInBucket: timeText(d.GetBucketErasedMs()),
	}
	if d.GetStartMs() > state.DeletionStart {
		o.Start = exact(d.GetStartMs())
	}
	if state.IsExpiry(d) {
		o.SeriesRetention = new(durationOf(d.GetKeepMs()))
	}
	for _, s := range d.GetSelectors() {
		o.Selectors = append(o.Selectors, state.SelectorText(s))
	}
	switch {
	case d.GetFinal() == 0:
		o.State = DeletionPending
	case d.GetNodesErasedMs() == 0:
		o.State = DeletionErasing
	case d.GetBucketErasedMs() == 0:
		o.State = DeletionErasedOnNodes
	default:
		o.State = DeletionErased
	}
	return o
}

// deletionProgress describes a deletion with the members' reports. Erasure ends on the nodes if the
// cluster has no bucket and has recorded no uploads.
func deletionProgress(st *state.State, healths []*clusterpb.Health, t *clusterpb.Tenant, d *clusterpb.SeriesDeletion) *SeriesDeletion {
	o := seriesDeletionOf(t.GetId(), d)
	if o.State == DeletionErasing {
		o.WaitsFor = health.ErasureWaitsFor(st, healths, t, d)
	}
	if o.State == DeletionErasedOnNodes && st.Cluster().GetUploads() == nil && clusterstatus.LacksBucket(healths) {
		o.State = DeletionErased
	}
	if o.State == DeletionErasedOnNodes {
		o.WaitsFor = clusterstatus.BucketErasureWaitsFor(healths, t.GetId(), state.IsExpiry(d))
	}
	return o
}

// findDeletion returns a tenant's deletion, or nil if it does not exist.
func (a *seriesAPI) findDeletion(st *state.State, tenant string, id uint64) *SeriesDeletion {
	t := st.TenantWithData(tenant)
	for _, d := range t.GetDeletions().GetRecords() {
		if d.GetId() == id {
			return deletionProgress(st, a.node.Health(), t, d)
		}
	}
	return nil
}

// list returns a page of deletions, sorted by tenant and ID. A page ends with the tenant that reaches
// the limit. Deleted tenants are included while they can be restored.
func (a *seriesAPI) list(r *http.Request, st *state.State) (object, error) {
	after, limit, err := pageOf(r)
	if err != nil {
		return object{}, err
	}
	var tenants []*clusterpb.Tenant
	add := func(t *clusterpb.Tenant) {
		if t.GetId() > after && len(t.GetDeletions().GetRecords()) > 0 {
			tenants = append(tenants, t)
		}
	}
	switch id := r.PathValue("id"); {
	case id == "":
		st.WalkTenantsWithData(add)
	case !state.ValidTenantID(id):
		return object{}, badTenant("tenant", id)
	case st.TenantWithData(id) == nil:
		return object{}, notFound("there is no tenant %q", id)
	default:
		add(st.TenantWithData(id))
	}
	slices.SortFunc(tenants, func(a, b *clusterpb.Tenant) int { return cmp.Compare(a.GetId(), b.GetId()) })
	page := struct {
		Deletions []*SeriesDeletion `json:"deletions"`
		Next      string            `json:"next,omitempty"`
	}{Deletions: []*SeriesDeletion{}}
	healths := a.node.Health()
	for _, t := range tenants {
		if n := len(page.Deletions); n >= limit {
			page.Next = page.Deletions[n-1].Tenant
			break
		}
		for _, d := range t.GetDeletions().GetRecords() {
			page.Deletions = append(page.Deletions, deletionProgress(st, healths, t, d))
		}
	}
	return object{body: page}, nil
}
