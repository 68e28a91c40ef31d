package admin

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// deletionOutcome is the answer to the deletion of a tenant: how much is deleted, and until
// when it can be undone.
type deletionOutcome struct {
	Outcome
	Series int64 `json:"series"`
	// Bytes are those of all replicas on the nodes' disks.
	Bytes int64 `json:"bytes"`
	// Unmeasured are the nodes that did not report how much they have.
	Unmeasured []string `json:"unmeasured,omitempty"`
	// Until is left out if the deletion cannot be undone.
	Until string `json:"until,omitempty"`
}

// deleteTenant deletes a tenant. The deletion can be undone for the time in the settings,
// unless `?now=true` is given. Clusters of an older version delete at once and do not report
// sizes.
func (a *tenantAPI) deleteTenant(r *http.Request) (change, error) {
	id := r.PathValue("id")
	now, err := boolParameter(r, "now")
	if err != nil {
		return change{}, err
	}
	command := &clusterpb.DeleteTenant{Id: id}
	if text := r.URL.Query().Get("replicas"); text != "" {
		command.Replicas = strings.Split(text, ",")
	}
	if len(command.GetReplicas()) > 0 && !now {
		return change{}, bad("replicas", "replicas are for blocks that are marked at once: want now=true as well")
	}
	c := change{
		command: &clusterpb.Command{Change: &clusterpb.Command_DeleteTenant{DeleteTenant: command}},
		current: showTenant(id),
	}
	st := a.node.State()
	if !st.Supports(state.DelayedDeletion) {
		return c, nil // it always deletes at once
	}
	command.Now = now
	size := a.node.TenantSize(r.Context(), id)
	c.answer = func(out Outcome) any {
		d := deletionOutcome{Outcome: out, Series: size.Series, Bytes: size.Bytes, Unmeasured: size.Silent}
		switch ts := a.node.State().Tombstone(id); {
		case out.DryRun && !now && st.DeletionDelay() > 0:
			d.Until = timeText(a.node.Time().UnixMilli() + st.DeletionDelay())
		case !out.DryRun && ts.GetKept() != nil:
			d.Until = timeText(ts.GetUntilMs())
		}
		return d
	}
	return c, nil
}

func (a *tenantAPI) undeleteTenant(r *http.Request) (change, error) {
	id := r.PathValue("id")
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_UndeleteTenant{UndeleteTenant: &clusterpb.UndeleteTenant{Id: id}}},
		current: showTenant(id),
	}, nil
}

// Deletion is a deleted tenant of which data are left.
type Deletion struct {
	Tenant string `json:"tenant"`
	// Deleted and Until are set while the deletion can be undone.
	Deleted string `json:"deleted,omitempty"`
	Until   string `json:"until,omitempty"`
	// Bucket is set after that, for some days.
	Bucket *purgeObject `json:"bucket,omitempty"`
}

// purgeObject is the progress of marking a deleted tenant's blocks in the bucket.
type purgeObject struct {
	// Marked counts the blocks with a deletion mark.
	Marked uint64 `json:"marked"`
	// Done is when all blocks were marked; empty before.
	Done    string `json:"done,omitempty"`
	Problem string `json:"problem,omitempty"`
	// Others are blocks that may belong to another cluster. They are not marked.
	Others []otherBlocks `json:"others,omitempty"`
}

type otherBlocks struct {
	Replica string `json:"replica"`
	Blocks  uint64 `json:"blocks"`
}

// deletions lists a page of the deleted tenants of which data are left, by id.
func (a *tenantAPI) deletions(r *http.Request, st *state.State) (object, error) {
	after, limit, err := pageOf(r)
	if err != nil {
		return object{}, err
	}
	found := map[string]*Deletion{}
	of := func(id string) *Deletion {
		if found[id] == nil {
			found[id] = &Deletion{Tenant: id}
		}
		return found[id]
	}
	st.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		if ts.GetKept() != nil && ts.GetTenant() > after {
			d := of(ts.GetTenant())
			d.Deleted, d.Until = timeText(ts.GetTimeMs()), timeText(ts.GetUntilMs())
		}
		return true
	})
	st.WalkPurges(func(p *clusterpb.Purge) bool {
		if p.GetTenant() > after {
			b := &purgeObject{Marked: p.GetMarked(), Done: timeText(p.GetMarkedMs()), Problem: p.GetProblem()}
			for _, o := range p.GetOthers() {
				b.Others = append(b.Others, otherBlocks{o.GetReplica(), o.GetBlocks()})
			}
			of(p.GetTenant()).Bucket = b
		}
		return true
	})
	page := struct {
		Deletions []*Deletion `json:"deletions"`
		Next      string      `json:"next,omitempty"`
	}{Deletions: []*Deletion{}}
	for _, d := range found {
		page.Deletions = append(page.Deletions, d)
	}
	slices.SortFunc(page.Deletions, func(a, b *Deletion) int { return strings.Compare(a.Tenant, b.Tenant) })
	if len(page.Deletions) > limit {
		page.Deletions = page.Deletions[:limit]
		page.Next = page.Deletions[limit-1].Tenant
	}
	return object{body: page}, nil
}

// deletionDelayOf is the setting deletion_delay; nil in a cluster whose version has none.
func deletionDelayOf(st *state.State) *duration {
	if !st.Supports(state.DelayedDeletion) {
		return nil
	}
	delay := durationOf(st.DeletionDelay())
	return &delay
}
