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

// Ensurer creates tenants that write for the first time.
type Ensurer interface {
	// Ensure returns when the creation is committed. ErrTenantRefused means that this tenant
	// may not write; after other errors a repeat may succeed.
	Ensure(ctx context.Context, tenant string) error
}

// ErrTenantRefused means that a tenant may not write and that repeating does not help: it is
// suspended, or it may not be created because it was deleted lately, exceeds the number of
// tenants, or tenants are not created by writes.
var ErrTenantRefused = errors.New("tenant may not write")

// ErrTenantName means that a name is not a valid tenant id.
var ErrTenantName = errors.New("not a tenant's id")

// routingView is a tenant in the view that a request is served by.
type routingView struct {
	view   *view.View
	tenant view.Tenant
}

// lookupTenant returns the tenant and the view to serve it by, like ensureTenant, but creates
// no tenant. An unknown tenant that may be created is returned as it would be. It is created
// later, when there is something to store.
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

// ensureTenant returns the tenant and the view to serve it by. It creates an unknown tenant if
// that is allowed.
func (i *Ingester) ensureTenant(ctx context.Context, id string) (*view.View, view.Tenant, error) {
	v := i.fence.WriteView()
	if v == nil {
		return nil, view.Tenant{}, nodeUnready("no cluster yet")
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

// awaitTenant creates an unknown tenant, or waits for a view that has it. Authentication looks
// at the newest state and found the tenant there, so this view may be behind, as it is for a
// moment after a snapshot. Senders must not drop samples for that.
func (i *Ingester) awaitTenant(ctx context.Context, v *view.View, id string) error {
	if v.AutoCreate && i.ensure != nil {
		return once(ctx, &i.tenantRequests, id, func() error { return i.create(id) })
	}
	if i.fence.Await(ctx, viewLagWait, func(v *view.View) bool { _, ok := v.Tenant(id); return ok }) {
		return nil
	}
	return nodeUnready(fmt.Sprintf("tenant %q is not known to the write path yet: this node is catching up", id))
}

// viewLagWait is how long a write waits for the view to catch up with the state that
// authentication used.
const viewLagWait = time.Second

// create creates a tenant and waits until this node has seen it.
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
		return fmt.Errorf("tenant %q is created but not seen here yet", id)
	}
	return nil
}

// maxCreating bounds the tenants that are created at a time, because a sender can invent any
// number of names.
const maxCreating = 64

// once calls f once for all concurrent callers with the same key, and waits for it until ctx
// ends.
func once(ctx context.Context, g *singleflight.Group, key string, f func() error) error {
	select {
	case r := <-g.DoChan(key, func() (any, error) { return nil, f() }):
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ErrNoTenant is the error of a trial for a tenant that does not exist.
var ErrNoTenant = errors.New("there is no such tenant")

// RelabelTrial prepares a trial of rules, or of the tenant's own if they are nil.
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
	return &relabel.Trial{Tenant: tenant, Label: v.SplitLabel, Rules: rules}, nil
}
