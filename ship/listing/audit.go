package listing

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/recheck"
)

// Audit compares a listing with the blocks that should exist. It withdraws the marks whose reason has ended
// (withdrawal.go), and finds the missing and damaged blocks (losses.go). The members then upload the samples that they
// still have (ship.UploadReport). Its only memory is the catalogue, so after a crash the next listing finds the same.
type Audit struct {
	// State, Former and Members must have been read before the listing. Former may be nil.
	State  *state.State
	Former *catalogue.Catalogue
	// Other is catalogue.Cache.Other, whose blocks and losses are expected too. It may be nil.
	Other *catalogue.Catalogue
	// Members holds the reports by node. The report of a member that has not responded is nil.
	Members map[string]*ship.UploadReport
	// LostOnNodes holds the losses of samples on the nodes that are not accepted yet.
	LostOnNodes []*clusterpb.AcceptedLoss
	// BucketID identifies the listed bucket.
	BucketID string
	// Locations is health.BucketLocations from before the reports.
	Locations string
	// AllClusters is true if queries also read the blocks of other clusters.
	AllClusters bool
	// IsUnwanted reports whether a full bucket keeps a block from being marked.
	IsUnwanted func(*catalogue.Block) bool
	// Rechecks verifies reported damage. If it is nil, the reports are trusted.
	Rechecks *recheck.Checker
	Log      *slog.Logger

	// HasNewFaults is set by Inventory.Count if the catalogue has faults that Former lacks.
	HasNewFaults bool
	repeated     bool // whether Count has returned ErrUnconfirmed
}

// tenantAudit is the audit of one tenant's blocks.
type tenantAudit struct {
	*Audit
	inventory *Inventory
	listed    *catalogue.Catalogue
	tenant    *clusterpb.Tenant
	blocks    []catalogue.Block // part of listed
	metas     map[ulid.ULID]catalogue.Meta

	expected   map[ulid.ULID]catalogue.Block   // the blocks that were known before the listing
	faulty     map[ulid.ULID]bool              // the missing and damaged blocks
	inputs     map[catalogue.Input]bool        // caches intactInputs
	reimported map[ulid.ULID][]catalogue.Block // the result of findRepeatedImports
	used       []catalogue.Block               // the imported blocks that end a loss in this listing
	leftBehind []catalogue.LeftBehind
	emptied    []catalogue.Block
}

// run completes a catalogue that is not published yet. The inventory needs its Marker and Uploads.
func (a *Audit) run(ctx context.Context, n *Inventory, c *catalogue.Catalogue) error {
	c.Losses = map[string][]catalogue.Loss{}
	c.LeftBehind = map[string][]catalogue.LeftBehind{}
	c.Emptied = map[string][]catalogue.Block{}
	c.Locations = a.checkedLocations()
	c.Heard = map[string]int64{}
	for node, heardMs := range cmp.Or(a.Former, c).Heard { // a former member may rejoin after a restore
		if c.ListedMs-heardMs < ship.ForgetAfter.Milliseconds() {
			c.Heard[node] = heardMs
		}
	}
	uploads := map[string][]catalogue.Block{}
	for node, r := range a.Members {
		if r == nil {
			continue
		}
		c.Heard[node] = r.UntilMs
		for _, b := range r.Uploads {
			uploads[b.Tenant] = append(uploads[b.Tenant], b)
		}
	}
	for i := range c.Blocks {
		b := &c.Blocks[i]
		b.Orphaned = false
		b.MarkDenied = false
		if !b.Marked && a.IsUnwanted(b) {
			b.UnwantedMs = cmp.Or(b.UnwantedMs, c.ListedMs)
		} else {
			b.UnwantedMs = 0
		}
	}
	var tenants []*clusterpb.Tenant
	a.State.WalkTenantsWithData(func(t *clusterpb.Tenant) { tenants = append(tenants, t) })
	var mu sync.Mutex
	return layout.Each(ctx, tenants, func(ctx context.Context, t *clusterpb.Tenant) error {
		one := tenantAudit{Audit: a, inventory: n, listed: c, tenant: t, blocks: c.Of(t.GetId()), metas: map[ulid.ULID]catalogue.Meta{}}
		if err := one.withdrawMarks(ctx); err != nil {
			return err
		}
		losses, err := one.findLosses(ctx, uploads[t.GetId()])
		mu.Lock()
		defer mu.Unlock()
		if len(one.leftBehind) > 0 {
			c.LeftBehind[t.GetId()] = one.leftBehind
		}
		if len(one.emptied) > 0 {
			c.Emptied[t.GetId()] = one.emptied
		}
		if len(losses) > 0 {
			c.Losses[t.GetId()] = losses
		}
		return err
	})
}

// checkedLocations returns catalogue.Header.Locations. Without a former value, it assumes that the bucket has not moved.
func (a *Audit) checkedLocations() string {
	former := cmp.Or(a.Former, &catalogue.Catalogue{}).Locations
	for _, r := range a.Members {
		if !r.IsComplete() {
			return cmp.Or(former, a.Locations)
		}
	}
	return cmp.Or(a.Locations, former)
}

// isOfTenant reports whether a block belongs to the tenant's history.
func (a *tenantAudit) isOfTenant(b *catalogue.Block) bool {
	if b.Owner == a.tenant.GetIncarnation() {
		return true
	}
	return !a.State.IsNameReused(a.tenant) && (a.AllClusters || !b.IsOfOtherCluster(a.listed.Cluster))
}

// isWanted reports whether a block belongs to the tenant's history, and is within its bucket retention.
func (a *tenantAudit) isWanted(b *catalogue.Block) bool {
	return a.isOfTenant(b) && b.IsWithin(a.State.TenantConfig(a.tenant).BucketRetention, a.listed.ListedMs)
}

func (a *tenantAudit) sourcesOf(ctx context.Context, b *catalogue.Block) (catalogue.Meta, error) {
	if m, cached := a.metas[b.ID]; cached {
		return m, nil
	}
	m, err := a.inventory.sourcesOf(ctx, b)
	if err == nil {
		a.metas[b.ID] = m
	}
	return m, err
}

// hasReplacement reports whether a listed block that no copy has reduced has the sources of b, as has decides.
func (a *tenantAudit) hasReplacement(ctx context.Context, b *catalogue.Block, has func(outer catalogue.Meta) bool) (bool, error) {
	// A Thanos Compactor's output from the same inputs lacks the IDs of rewrites, and so has fewer sources.
	inner := *b
	inner.Sources = 1
	for i := range a.blocks {
		other := &a.blocks[i]
		inFavorOfB := other.Marked && !other.Precedes(b)
		if other.ID == b.ID || other.Resolution > 0 || !mayReplace(other, &inner) || inFavorOfB || a.isErasedByCopy(other) {
			continue
		}
		outer, err := a.sourcesOf(ctx, other)
		if err != nil || has(outer) {
			return err == nil, err
		}
	}
	return false, nil
}

// damageOf returns what is wrong with a block's meta.json or the sizes of its files, or "".
func (a *tenantAudit) damageOf(ctx context.Context, b *catalogue.Block) (string, error) {
	switch l := a.inventory.listed[b.ID]; {
	case !l.hasMeta:
		return catalogue.ErrNoMeta.Error(), nil
	case l.damaged && !l.unreadable:
		return catalogue.ErrBadMeta.Error(), nil
	}
	m, err := layout.ReadBack(ctx, a.inventory.Bucket, b.ID.String())
	if err != nil {
		return "", err
	}
	if err := layout.VerifyFiles(ctx, a.inventory.Bucket, m); !errors.Is(err, layout.ErrIncomplete) {
		return "", err
	}
	if err := CheckReads(ctx, a.inventory.Monitor); err != nil {
		return "", err
	}
	err = layout.VerifyFiles(ctx, a.inventory.Bucket, m)
	if errors.Is(err, layout.ErrIncomplete) {
		return err.Error(), nil
	}
	return "", err
}
