package admin

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// deletionOutcome is the response to a tenant deletion: how much data is deleted, and until when
// the deletion can be undone.
type deletionOutcome struct {
	Outcome
	Series int64 `json:"series"`
	// Bytes is the tenant's disk usage, summed over all replicas.
	Bytes int64 `json:"bytes"`
	// Unmeasured lists the nodes that did not report the tenant's size.
	Unmeasured []string `json:"unmeasured,omitempty"`
	// Until is the deadline for undoing the deletion. It is omitted if the deletion is final.
	Until string `json:"until,omitempty"`
}

// deleteTenant deletes a tenant. The deletion can be undone within deletion_delay, unless
// `?now=true` is given.
func (a *tenantAPI) deleteTenant(r *http.Request) (change, error) {
	id := r.PathValue("id")
	now, err := boolParameter(r, "now")
	if err != nil {
		return change{}, err
	}
	command := &clusterpb.DeleteTenant{Id: id}
	if command.Pruned, err = boolParameter(r, "pruned"); err != nil {
		return change{}, err
	}
	if text := r.URL.Query().Get("replicas"); text != "" {
		command.Replicas = strings.Split(text, ",")
	}
	if len(command.GetReplicas()) > 0 && !now {
		return change{}, bad("replicas", "replicas requires now=true: it applies to blocks that are marked for deletion immediately")
	}
	c := change{
		command: &clusterpb.Command{Change: &clusterpb.Command_DeleteTenant{DeleteTenant: command}},
		current: showTenant(id),
	}
	st := a.node.State()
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

// Deletion describes a deleted tenant that still has data on the nodes or in the bucket.
type Deletion struct {
	Tenant string `json:"tenant"`
	// Deleted and Until are set while the deletion can be undone.
	Deleted string `json:"deleted,omitempty"`
	Until   string `json:"until,omitempty"`
	// Pruned is true if --prune deleted the tenant, so that a file that has it again undeletes it.
	Pruned bool `json:"pruned,omitempty"`
	// Bucket is the progress of writing Thanos deletion marks for the tenant's blocks. It is set
	// for a few days after the deletion becomes final.
	Bucket *purgeObject `json:"bucket,omitempty"`
}

// purgeObject is the progress of writing Thanos deletion marks for a deleted tenant's blocks in the
// bucket.
type purgeObject struct {
	// Marked counts the blocks with a deletion mark.
	Marked uint64 `json:"marked"`
	// Done is the time at which all of the tenant's blocks had a deletion mark; empty until then.
	Done    string `json:"done,omitempty"`
	Problem string `json:"problem,omitempty"`
	// Others counts blocks that get no deletion mark because they may belong to another cluster.
	Others []otherBlocks `json:"others,omitempty"`
}

type otherBlocks struct {
	Replica string `json:"replica"`
	Blocks  uint64 `json:"blocks"`
}

// deletions lists a page of the deleted tenants that still have data, sorted by ID.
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
			d.Pruned = ts.GetPruned()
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

// deletionDelayOf returns the deletion_delay setting.
func deletionDelayOf(st *state.State) *duration {
	delay := durationOf(st.DeletionDelay())
	return &delay
}
