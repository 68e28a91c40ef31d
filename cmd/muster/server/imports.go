package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/gateway"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
)

const (
	// importCheckTimeout lets a member load a large catalogue and ask its gateways.
	importCheckTimeout = 20 * time.Second
	// maxRelists limits the listings of one request while the Compactor deletes blocks.
	maxRelists = 5
	// maxPurgeWait is how long an upload waits for the deletion marks of a former tenant of the same name.
	maxPurgeWait = time.Minute
)

// imports serves the routes of `muster bucket import`. It keeps no state between requests.
type imports struct {
	*Node
	importer *ship.Importer // nil without a bucket
	check    fanout.Call[importCheck, admin.ImportProgress]
}

// importCheck asks a member whether it can query the imported blocks of a listing.
type importCheck struct {
	Tenant   string `json:"tenant"`
	ListedMs int64  `json:"listed_ms"`
}

func newImports(n *Node) *imports {
	im := &imports{Node: n}
	if n.uploads != nil {
		im.importer = ship.NewImporter(*n.uploads, im.confirm, n.now)
	}
	im.check = fanout.Handle(n.members, "import", im.localProgress).Within(importCheckTimeout)
	return im
}

// target looks up a tenant in a control state that the leader has confirmed.
func (im *imports) target(ctx context.Context, id string) (none ship.ImportTarget, _ error) {
	ctx, cancel := context.WithTimeout(ctx, im.cfg.Timing.WithDefaults().Wait)
	defer cancel()
	_, err := im.Cluster.Barrier(ctx)
	st := im.Cluster.State()
	switch {
	case err != nil:
		return none, err
	case st.Tenant(id) == nil:
		return none, admin.Missing("tenant %s does not exist", state.Quote(id))
	case im.importer == nil:
		return none, admin.Conflict(im.cfg.Name+" has no bucket to import into", "start the nodes with --objstore.config-file")
	}
	return importTargetOf(st, st.Tenant(id)), nil
}

func importTargetOf(st *state.State, t *clusterpb.Tenant) ship.ImportTarget {
	return ship.ImportTarget{
		Cluster: st.Cluster().GetId(), Tenant: t.GetId(), Incarnation: t.GetIncarnation(), ExactNames: st.Supports(state.ExactNames),
		Labels:    catalogue.Labels{Tenant: st.Settings().GetTenantLabel(), Replica: st.Settings().GetReplicaLabel()},
		LastFinal: ship.DeletionsOf(t).LastFinal(), BlockForms: st.Supports(state.BlockForms),
	}
}

func (im *imports) confirm(ctx context.Context, want ship.ImportTarget) error {
	for began := time.Now(); time.Since(began) < maxPurgeWait && ctx.Err() == nil; time.Sleep(time.Second) {
		if p := im.Cluster.State().Purge(want.Tenant); p == nil || p.GetMarkedMs() != 0 {
			break
		}
	}
	now, err := im.target(ctx, want.Tenant)
	if err != nil {
		return err
	}
	now.BlockForms = now.BlockForms && want.BlockForms // the CLI of release 0.5.0 lacks the field
	if now != want {
		return admin.Conflict("the tenant was replaced, a deletion of its series became final, or the cluster's labels or version changed during the import", "repeat the command")
	}
	return im.confirmUpload(ctx, want.Source())
}

// list publishes a new catalogue. Except in a dry run, members stop trusting older ones for the tenant.
func (im *imports) list(r *http.Request) (any, error) {
	ctx, id := r.Context(), r.PathValue("id")
	announced := id
	dry, err := admin.IsDryRun(r)
	if err != nil {
		return nil, err
	} else if dry {
		announced = ""
	}
	var out admin.ImportListing
	if out.Target, err = im.target(ctx, id); err != nil {
		return nil, err
	}
	st := im.Cluster.State()
	out.Deletions = ship.DeletionsOf(st.Tenant(id))
	out.ExpiredMs = st.BucketLimit(st.Tenant(id), im.now().UnixMilli())
	for range maxRelists {
		time.Sleep(time.Millisecond) // members tell listings apart by their time
		if err = im.Cleaner.Relist(ctx, announced); err == nil {
			latest := im.Catalogue.Latest()
			out.ListedMs = latest.ListedMs
			out.Present, err = im.importer.Present(ctx, latest, id)
		}
		if !errors.Is(err, ship.ErrRelist) {
			break
		}
	}
	return out, err
}

func (im *imports) receive(r *http.Request) (any, error) {
	to, err := im.target(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	id, err := im.importer.Receive(r.Context(), to.Tenant, r.Body)
	if errors.Is(err, ship.ErrBadImport) {
		return nil, admin.BadInput("body", "%v", err)
	} else if err == nil {
		im.component("ship").Info("imported a block", "tenant", to.Tenant, "block", id.String(), "actor", admin.CallerName(r))
	}
	return admin.ImportedBlock{ID: id.String()}, err
}

// progress asks all live members, and reports the first that is not ready.
func (im *imports) progress(r *http.Request) (any, error) {
	listed, err := strconv.ParseInt(r.URL.Query().Get("listed_ms"), 10, 64)
	if err != nil {
		return nil, admin.BadInput("listed_ms", "listed_ms: want the time of a listing")
	}
	to, err := im.target(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	var out admin.ImportProgress
	live, _ := im.members.Live()
	for _, node := range live {
		got, err := im.check.Do(r.Context(), node, importCheck{to.Tenant, listed})
		if status.Code(err) == codes.NotFound {
			got.Warnings = []string{node + " runs an older release, whose queries may omit imported samples: upgrade it"}
		} else if err != nil {
			got.Waiting = err.Error()
		}
		if out.Warnings = append(out.Warnings, got.Warnings...); out.Waiting == "" {
			out.Waiting = got.Waiting
		}
	}
	return out, nil
}

func (im *imports) localProgress(ctx context.Context, q importCheck) (out admin.ImportProgress, _ error) {
	if im.gateway == nil || im.Catalogue == nil {
		out.Warnings = []string{im.cfg.Name + " needs --store-gateway.address and the bucket to query imported samples"}
		return out, nil
	}
	isBehind := func() bool { c := im.Catalogue.Latest(); return c == nil || c.ListedMs < q.ListedMs }
	if isBehind() {
		if err := im.Catalogue.Load(ctx); err != nil {
			return out, err
		}
	}
	st := im.Cluster.State()
	if isBehind() || st.Tenant(q.Tenant) == nil {
		return admin.ImportProgress{Waiting: im.cfg.Name + " does not have the new catalogue yet"}, nil
	}
	plan := im.gateway.Plan(st, st.Tenant(q.Tenant), coverage.Always, im.now().UnixMilli(), func() int64 { return math.MinInt64 })
	unserved, err := im.gateway.Audit(ctx, plan)
	// A block has no owner once it is compacted with another system's blocks.
	unserved = slices.DeleteFunc(unserved, func(b gateway.Unserved) bool { return !b.Imported && (b.Owner != 0 || !b.Compacted) })
	if len(unserved) > 0 {
		advice := gateway.UnservedAdvice
		if unserved[0].Young {
			advice = "by default, a gateway loads new blocks every 15 minutes and when it starts"
		}
		out.Waiting = fmt.Sprintf("no Store Gateway serves %d of the blocks yet, such as %s; %s", len(unserved), unserved[0].ID, advice)
	}
	return out, err
}
