package bucketadmin

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
)

// record commits the event of a new import or of an undo, and returns its revision.
func (h *handlers) record(r *http.Request, to layout.ImportTarget, undo uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	command := admin.CommandOf(r)
	command.Change = &clusterpb.Command_RecordImport{RecordImport: &clusterpb.RecordImport{Tenant: to.Tenant, Incarnation: to.Incarnation, Undo: undo}}
	resp, err := h.Cluster.Propose(ctx, command)
	if resp.GetRefusal() != nil {
		return 0, admin.Conflict(resp.GetRefusal().GetMessage(), "repeat the command")
	}
	return resp.GetRevision(), err
}

// begin gives an import its number.
func (h *handlers) begin(r *http.Request) (any, error) {
	to, err := h.target(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	if err := h.checkClaim(r.Context(), claim.Upload); err != nil {
		return nil, err
	}
	number, err := h.record(r, to, 0)
	return admin.StartedImport{Number: number}, err
}

// importerFor applies the parameters of a block's upload.
func (h *handlers) importerFor(r *http.Request, tenant string) (*importer.Importer, error) {
	st, query := h.Cluster.State(), r.URL.Query()
	number, err := strconv.ParseUint(query.Get("import"), 10, 64)
	if query.Has("import") && (err != nil || number > st.Revision()) {
		return nil, admin.BadInput("import", "import: want the number of an import of tenant %s", tenant)
	}
	var filtered []uint64
	for _, d := range layout.DeletionsOf(st.Tenant(tenant)) {
		if number == 0 && d.Final != 0 { // the client does not say which deletions matched
			filtered = append(filtered, d.LossID())
		}
	}
	for _, text := range query["filtered"] {
		id, err := strconv.ParseUint(text, 10, 64)
		if err != nil || len(filtered) == state.MaxClusterDeletions {
			return nil, admin.BadInput("filtered", "filtered: want the numbers of deletions of tenant %s", tenant)
		}
		filtered = append(filtered, id)
	}
	return h.importer.For(number, filtered), nil
}

// importTenants returns the requested tenant, or else all that may have imports.
func (h *handlers) importTenants(ctx context.Context, id string) ([]string, error) {
	if id != "" && !state.ValidTenantID(id) {
		return nil, admin.BadInput("tenant", "%s is not a valid tenant ID: see `muster tenant list`", state.Quote(id))
	}
	if id != "" {
		_, err := h.target(ctx, id)
		return []string{id}, err
	}
	if _, err := h.confirmedState(ctx); err != nil {
		return nil, err
	}
	if h.importer == nil {
		return nil, h.errNoBucket()
	}
	if err := h.checkSameBucket(); err != nil {
		return nil, err
	}
	return h.importer.Tenants(ctx)
}

// imports lists the bucket first, because the catalogue may lack the blocks of an interrupted import.
func (h *handlers) imports(r *http.Request) (any, error) {
	ctx := r.Context()
	tenants, err := h.importTenants(ctx, r.URL.Query().Get("tenant"))
	if err != nil {
		return nil, err
	}
	var out admin.Imports
	err = h.relist(ctx, "", func(latest *catalogue.Catalogue) error {
		st := h.Cluster.State()
		out.Imports = []admin.Import{}
		for _, id := range tenants {
			if st.Tenant(id) == nil {
				continue
			}
			all, err := h.importer.Imports(ctx, latest, layout.ImportTargetOf(st, st.Tenant(id)))
			if err != nil {
				return err
			}
			for _, one := range all {
				out.Imports = append(out.Imports, admin.Import{Import: *one, By: st.Event(one.Number).GetActor()})
			}
		}
		return nil
	})
	return out, err
}

// findImport returns an import as of a new listing.
func (h *handlers) findImport(ctx context.Context, of layout.ImportTarget, number uint64, announced string) (*importer.Import, error) {
	var all []*importer.Import
	err := h.relist(ctx, announced, func(latest *catalogue.Catalogue) (err error) {
		all, err = h.importer.Imports(ctx, latest, of)
		return err
	})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(one *importer.Import) bool { return one.Number == number })
	if i < 0 {
		return nil, admin.MissingFrom("muster bucket imports", "tenant %s has no import %d", of.Tenant, number)
	}
	return all[i], nil
}

const mergedAdvice = "remove its samples with `muster series delete`"

func (h *handlers) undo(r *http.Request) (any, error) {
	ctx := r.Context()
	number, err := strconv.ParseUint(r.PathValue("number"), 10, 64)
	if err != nil {
		return nil, admin.BadInput("number", "import %s: want a number from `muster bucket imports`", state.Quote(r.PathValue("number")))
	}
	dry, err := admin.IsDryRun(r)
	if err != nil {
		return nil, err
	}
	of, err := h.target(ctx, r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	one, err := h.findImport(ctx, of, number, "")
	if err != nil {
		return nil, err
	}
	if one.State == importer.ImportMerged {
		return nil, admin.Conflict(fmt.Sprintf("import %d cannot be undone: a compaction has merged its samples with others in block %s", number, one.MergedInto), mergedAdvice)
	}
	out := admin.UndoneImport{Tenant: of.Tenant, Number: number, DryRun: dry, Marked: one.Removable()}
	if err := h.checkClaim(ctx, claim.Destroy); err != nil {
		return nil, err
	}
	if dry {
		return out, nil
	}
	if !one.HasUndo() {
		if _, err := h.record(r, of, number); err != nil {
			return nil, err
		}
	}
	return out, h.remove(ctx, of, one)
}

// remove marks an import's blocks until all live members have a catalogue without them.
func (h *handlers) remove(ctx context.Context, of layout.ImportTarget, one *importer.Import) error {
	number := one.Number
	unfinished := func(cause error) error {
		return admin.Conflict(fmt.Sprintf("the undo of import %d is not finished: %v", number, cause), "repeat the command")
	}
	var waiting error
	for range maxRelists {
		err := h.importer.Undo(ctx, of, one)
		if err == nil {
			one, err = h.findImport(ctx, of, number, of.Tenant)
		}
		if err != nil {
			return unfinished(err)
		}
		waiting = h.spreadCatalogue(ctx)
		switch {
		case one.State == importer.ImportMerged:
			return admin.Conflict(fmt.Sprintf("import %d is only partly undone: a running compaction has merged some of its samples with others in block %s", number, one.MergedInto), mergedAdvice)
		case one.State != importer.ImportUndone:
			waiting = layout.ErrRelist
		case waiting == nil:
			return nil
		}
	}
	return unfinished(waiting)
}

// spreadCatalogue returns an error unless all live members that read the bucket have loaded this node's catalogue.
func (h *handlers) spreadCatalogue(ctx context.Context) error {
	check := importCheck{ListedMs: h.Catalogue.Latest().ListedMs}
	live, _ := h.Members.Live()
	for _, node := range live {
		got, err := h.check.Do(ctx, node, check)
		if err != nil {
			return fmt.Errorf("%s has not loaded the new catalogue: %w", node, err)
		}
		if got.Waiting != "" {
			return fmt.Errorf("%s has not loaded the new catalogue", node)
		}
	}
	return nil
}
