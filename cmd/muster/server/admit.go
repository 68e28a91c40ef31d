package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// admit returns an error if a request sent as the tenant `from` may not write series of the tenant
// `id`; the two may be the same. ErrTenantRefused makes the sender drop its samples, so it is
// returned only after a leader has confirmed that this node's control state is current.
func (n *Node) admit(ctx context.Context, from, id string) error {
	grant := tenancy.GrantOf(ctx)
	if from != id && grant == nil && hasTenantCredential(ctx) {
		return errOtherTenant(from)
	}
	err := checkTenant(n.Cluster.State(), grant, from, id)
	if err == nil && from != id {
		n.tenancy.Writers.Note(tenancy.SplitWriter(ctx, from, id))
	}
	if !errors.Is(err, ingest.ErrTenantRefused) {
		return err
	}
	if stale := n.tenancy.Confirm(ctx); stale != nil {
		return fmt.Errorf("%s, but %w", err.Error(), stale) // this error does not wrap ErrTenantRefused, so the sender retries
	}
	return checkTenant(n.Cluster.State(), grant, from, id)
}

// sharedSender implements view.View.SharedSender. It must agree with Node.admit.
func sharedSender(ctx context.Context, from string) (token string, shared bool) {
	if grant := tenancy.GrantOf(ctx); grant != nil {
		return grant.Token.GetId(), from == grant.Owner.GetId()
	}
	return "", !hasTenantCredential(ctx)
}

// authorizeRouter returns an error if a client of the store port may not write for a tenant.
func (n *Node) authorizeRouter(ctx context.Context, tenant string) error {
	err := n.cfg.StoreTLS.MayForward(ctx, n.Cluster.State(), tenant)
	if err == nil && state.ValidTenantID(tenant) {
		n.tenancy.Writers.Note(tenancy.Writer{Tenant: tenant, Header: true, Router: n.cfg.StoreTLS.IdentifiesClients(), Bound: hasTenantCredential(ctx)})
	}
	return err
}

// hasTenantCredential reports whether the request carries a token or certificate that is bound to
// one tenant.
func hasTenantCredential(ctx context.Context) bool {
	_, bound := tlsconfig.CertificateTenant(ctx)
	return bound || tenancy.Authenticated(ctx)
}

func errOtherTenant(tenant string) error {
	return fmt.Errorf("%w: the credential belongs to tenant %s and cannot write for other tenants", ingest.ErrTenantRefused, tenant)
}

// checkTenant authorizes a write against one snapshot of the control state. The grant may be nil.
func checkTenant(st *state.State, grant *tenancy.Grant, from, id string) error {
	if grant != nil && !grant.Covers(st.Tenant(id)) {
		remedy := "create a token that has it in --also"
		if state.CoversAll(grant.Token) {
			remedy = "that tenant does not exist: create it, or correct the series' label"
		}
		return fmt.Errorf("%w: token %s of tenant %s does not cover tenant %s; %s",
			ingest.ErrTenantRefused, grant.Token.GetId(), grant.Owner.GetId(), state.Quote(id), remedy)
	}
	if grant != nil && from != id && from != grant.Owner.GetId() {
		return fmt.Errorf("%w: the tenant header restricts the request to tenant %s; remove the header", ingest.ErrTenantRefused, from)
	}
	if grant == nil && from != id && st.Settings().GetTenantAuth() != clusterpb.TenantAuth_AUTH_HEADER {
		return errOtherTenant(from)
	}
	if err := tenancy.Admit(st, id); err != nil {
		if !state.ValidTenantID(id) {
			return fmt.Errorf("%w: %w", ingest.ErrTenantName, err)
		}
		if st.Tenant(id).GetState() == clusterpb.TenantState_TENANT_SUSPENDED {
			return fmt.Errorf("%w: %w", ingest.ErrTenantSuspended, err)
		}
		return fmt.Errorf("%w: %w", ingest.ErrTenantRefused, err)
	}
	return nil
}
