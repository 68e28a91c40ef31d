package bucketadmin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/rewrite"
)

// erasableState returns a control state that the leader has confirmed. The tenant must exist, unless it is "".
func (h *handlers) erasableState(ctx context.Context, tenant string) (*state.State, error) {
	st, err := h.confirmedState(ctx)
	switch {
	case err != nil:
		return nil, err
	case tenant != "" && st.TenantWithData(tenant) == nil:
		return nil, admin.Missing("tenant %s does not exist", state.Quote(tenant))
	case h.Bucket == nil:
		return nil, admin.Conflict(h.Node+" has no bucket to erase series from", "see `muster series deletions` for the erasure on the nodes")
	case h.Bucket.ID() == "":
		return nil, admin.Conflict(h.Node+" has not recognized its bucket", "see `muster cluster status`")
	}
	return st, h.checkClaim(ctx, claim.Destroy)
}

// tenants returns the requested tenant, or else all tenants with a deletion that is not erased.
func (h *handlers) tenants(r *http.Request) (any, error) {
	id := r.URL.Query().Get("tenant")
	st, err := h.erasableState(r.Context(), id)
	if err != nil {
		return nil, err
	}
	out := admin.Erasures{Tenants: []rewrite.Erasure{}, Revision: st.Revision()}
	isWanted := func(d *clusterpb.SeriesDeletion) bool { return id != "" || d.GetBucketErasedMs() == 0 }
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if (id == "" || id == t.GetId()) && slices.ContainsFunc(t.GetDeletions().GetRecords(), isWanted) {
			out.Tenants = append(out.Tenants, rewrite.ErasureOf(st, t, h.Bucket.ID(), h.Catalogue.Latest()))
		}
	})
	return out, nil
}

// finish updates the catalogue, and then commits the erased deletions.
func (h *handlers) finish(r *http.Request) (any, error) {
	ctx, id := r.Context(), r.PathValue("id")
	var report admin.ErasureReport
	if err := admin.Decode(r, &report); err != nil {
		return nil, err
	}
	st, err := h.erasableState(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, d := range st.TenantWithData(id).GetDeletions().GetRecords() {
		if d.GetFinal() > report.Revision && slices.Contains(report.Erased, d.GetId()) { // as after a cluster recovery
			return nil, admin.Conflict("a deletion became final after the search of the bucket began", "repeat the command")
		}
	}
	if err := h.publish(ctx, id); err != nil {
		return nil, err
	}
	for _, d := range layout.DeletionsOf(st.TenantWithData(id)) {
		if err := d.CheckLosses(st, h.Catalogue.Latest().LossesOf(id)); err != nil && slices.Contains(report.Erased, d.ID) {
			return nil, admin.Conflict(err.Error(), "see `muster cluster status`, and repeat the command")
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, erased := range report.Erased {
		command := admin.CommandOf(r)
		command.Change = &clusterpb.Command_ChangeDeletion{
			ChangeDeletion: &clusterpb.ChangeDeletion{Tenant: id, Id: erased, Action: clusterpb.ChangeDeletion_BUCKET_ERASED},
		}
		if resp, err := h.Cluster.Propose(ctx, command); err != nil {
			return nil, err
		} else if resp.GetRefusal() != nil {
			return nil, admin.Conflict(resp.GetRefusal().GetMessage(), "repeat the command")
		}
	}
	return report, nil
}

// publish publishes a catalogue, and has the live members load it. Older catalogues stay valid, as after a
// compaction.
func (h *handlers) publish(ctx context.Context, tenant string) error {
	err := h.relist(ctx, "", func(*catalogue.Catalogue) error { return nil })
	if err != nil {
		return err
	}
	latest, err := h.Catalogue.Current(tenant) // fails if a member uploads to another bucket
	if err != nil {
		return admin.Conflict(err.Error(), "see `muster cluster status`, and repeat the command")
	}
	// Without a tenant, a member only loads the catalogue. A member that fails polls it within a minute.
	h.check.DoSome(ctx, importCheck{ListedMs: latest.ListedMs}, func(string) bool { return true })
	return nil
}
