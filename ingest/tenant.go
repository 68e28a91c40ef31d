package ingest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	promrelabel "github.com/prometheus/prometheus/model/relabel"
	"golang.org/x/sync/singleflight"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/ingest/view"
)

// Ensurer creates tenants on their first write.
type Ensurer interface {
	// Ensure creates a tenant and returns once the creation is committed. ErrTenantRefused means
	// that the tenant may not write; after other errors a retry may succeed.
	Ensure(ctx context.Context, tenant string) error
}

// ErrTenantRefused means that a tenant may not write and that a retry will not help. Either the
// tenant is suspended, or it cannot be created because it was deleted recently, the tenant limit is
// reached, or automatic creation is disabled.
var ErrTenantRefused = errors.New("tenant may not write")

// ErrTenantSuspended is the ErrTenantRefused of a suspended tenant, whose samples can be stored once it is resumed.
var ErrTenantSuspended = fmt.Errorf("%w", ErrTenantRefused)

// ErrTenantName means that a name is not a valid tenant ID.
var ErrTenantName = errors.New("invalid tenant ID")

// routingView pairs the snapshot of the cluster state that routes a request with the settings of
// the request's tenant in that snapshot.
type routingView struct {
	view   *view.View
	tenant view.Tenant
}

// lookupTenant is like ensureTenant, but does not create the tenant. If an unknown tenant may be
// created, lookupTenant returns it with the settings that it would get. The tenant is created
// later, once there are samples to store.
func (i *Ingester) lookupTenant(ctx context.Context, id string) (*view.View, view.Tenant, error) {
	v := i.fence.WriteView()
	if v == nil || !v.AutoCreate || v.NewTenant == nil || i.ensure == nil || v.Refuses() != "" {
		return i.ensureTenant(ctx, id)
	}
	if _, known := v.Tenant(id); known {
		return i.ensureTenant(ctx, id)
	}
	t := v.NewTenant(id)
	return v, t, t.Refuses(id)
}

// ensureTenant returns a tenant's settings and the snapshot of the cluster state with which to
// route its writes. It creates an unknown tenant if that is allowed.
func (i *Ingester) ensureTenant(ctx context.Context, id string) (*view.View, view.Tenant, error) {
	v := i.fence.WriteView()
	if v == nil {
		return nil, view.Tenant{}, nodeUnready("this node belongs to no cluster yet")
	}
	if why := v.Refuses(); why != "" {
		return nil, view.Tenant{}, nodeUnready(why)
	}
	t, ok := v.Tenant(id)
	if !ok {
		if err := i.awaitTenant(ctx, v, id); err != nil {
			return nil, t, err
		}
		v = i.fence.Latest()
		if t, ok = v.Tenant(id); !ok {
			return nil, t, admit.Refusef(http.StatusServiceUnavailable, "tenant %q has just been deleted", id)
		}
	}
	return v, t, t.Refuses(id)
}

// awaitTenant creates an unknown tenant, or waits until the write path's view of the cluster state
// contains it. Authentication found the tenant in the newest state, so the view may be lagging, as
// it does briefly after a Raft snapshot. That lag must not make senders drop samples.
func (i *Ingester) awaitTenant(ctx context.Context, v *view.View, id string) error {
	if v.AutoCreate && i.ensure != nil {
		return once(ctx, &i.tenantRequests, id, func() error { return i.create(id) })
	}
	if i.fence.Await(ctx, viewLagWait, func(v *view.View) bool { _, ok := v.Tenant(id); return ok }) {
		return nil
	}
	return nodeUnready(fmt.Sprintf("tenant %q is not known to the write path yet: this node is catching up", id))
}

// viewLagWait is how long a write waits for the write path's view of the cluster state to catch up
// with the newer state that authentication used.
const viewLagWait = time.Second

// create creates a tenant and waits until it appears in this node's view.
func (i *Ingester) create(id string) error {
	select {
	case i.creating <- struct{}{}:
		defer func() { <-i.creating }()
	default:
		return gate.ErrOverloaded
	}
	ctx, cancel := context.WithTimeout(i.life, i.cfg.CommitTimeout)
	defer cancel()
	if err := i.ensure.Ensure(ctx, id); err != nil {
		return fmt.Errorf("create tenant %q: %w", id, err)
	}
	seen := i.fence.Await(ctx, i.cfg.CommitTimeout, func(v *view.View) bool { _, ok := v.Tenant(id); return ok })
	if !seen {
		return fmt.Errorf("tenant %q was created, but this node has not applied the change yet", id)
	}
	return nil
}

// maxCreating limits concurrent tenant creations, because a sender can make up any number of tenant
// names.
const maxCreating = 64

// once calls f once for all concurrent callers with the same key, and waits for the result until
// ctx is done.
func once(ctx context.Context, g *singleflight.Group, key string, f func() error) error {
	select {
	case r := <-g.DoChan(key, func() (any, error) { return nil, f() }):
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ErrNoTenant is returned for a tenant that does not exist.
var ErrNoTenant = errors.New("tenant does not exist")

// RelabelTrial prepares a dry run of relabelling rules. If rules is nil, it uses the tenant's
// configured rules.
func (i *Ingester) RelabelTrial(tenant string, rules []*promrelabel.Config) (*relabel.Trial, error) {
	v := i.fence.Latest()
	if v == nil || !v.Knows(tenant) {
		return nil, ErrNoTenant
	}
	if rules == nil {
		t, _ := v.Tenant(tenant)
		if t.Unready != "" {
			return nil, errors.New(t.Unready)
		}
		rules = t.Relabel
	}
	return &relabel.Trial{Tenant: tenant, Label: v.SplitLabel, KeepsLabel: v.KeepsSplitLabel, Rules: rules}, nil
}
