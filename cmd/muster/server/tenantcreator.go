package server

import (
	"context"
	"fmt"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// tenantCreator creates the tenants that are first seen in a write.
type tenantCreator struct {
	cluster *cluster.Node
	name    string
}

// Ensure creates a tenant. It returns ingest.ErrTenantRefused only if a retry cannot succeed,
// because that error makes the sender drop its samples.
func (e tenantCreator) Ensure(ctx context.Context, tenant string) error {
	var mustNotExist int64
	answer, err := e.cluster.Propose(ctx, &clusterpb.Command{
		Actor: e.name, Source: "write", ExpectedVersion: &mustNotExist,
		Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: tenant, Automatic: true}},
	})
	if err != nil {
		return err
	}
	return creationError(answer.GetRefusal())
}

// creationError converts a refused tenant creation into the error for the sender.
func creationError(r *clusterpb.Refusal) error {
	ofTenant := r.GetField() == "id" // true if the tenant itself is refused; other refusals are problems of the leader, such as a full disk
	switch r.GetKind() {
	case clusterpb.Refusal_NONE:
		return nil
	case clusterpb.Refusal_EXISTS, clusterpb.Refusal_CONFLICT_VERSION:
		return nil // another node created the tenant first
	case clusterpb.Refusal_DELETED, clusterpb.Refusal_DENIED, clusterpb.Refusal_INVALID, clusterpb.Refusal_LIMIT:
		if ofTenant {
			return fmt.Errorf("%w: %s", ingest.ErrTenantRefused, r.GetMessage())
		}
	}
	return &state.RefusedError{Refusal: r}
}
