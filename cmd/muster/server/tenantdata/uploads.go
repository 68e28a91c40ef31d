package tenantdata

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// Cluster is the part of cluster.Node that ConfirmUpload uses.
type Cluster interface {
	State() *state.State
	Leader() (name string, known bool)
	// Barrier waits until State includes every committed change.
	Barrier(context.Context) (revision uint64, err error)
}

// ConfirmUpload checks with the leader that a tenant still exists and that its blocks may be
// uploaded, because this node may have missed a deletion.
func ConfirmUpload(ctx context.Context, c Cluster, s layout.Source) error {
	if _, led := c.Leader(); !led {
		return fmt.Errorf("check whether the tenant was deleted: %w", consensus.ErrNoLeader)
	}
	if _, err := c.Barrier(ctx); err != nil {
		return fmt.Errorf("check whether the tenant was deleted: %w", err)
	}
	st := c.State()
	if st.TenantWithData(s.Tenant).GetIncarnation() != s.Incarnation {
		return errors.New("the tenant was deleted")
	}
	// Do not upload until the blocks of an earlier tenant with the same name are marked for
	// deletion, or the Thanos Compactor would merge the blocks of both tenants.
	if p := st.Purge(s.Tenant); p != nil && p.GetMarkedMs() == 0 && p.GetThrough() < s.Incarnation {
		return errors.New("the blocks of a deleted tenant with the same name must be marked in the bucket first")
	}
	return nil
}

// OpenTenants is the part of tsdb.DB that Sources uses.
type OpenTenants interface {
	Keys() []tsdb.Key
	Path(tsdb.Key) string
}

// Sources returns the tenants whose blocks this node ships, with their external labels. Deleted tenants
// that can still be restored are included. The replica label holds the cluster's ID, so that Thanos
// treats each tenant as one Prometheus server, and keeps clusters that share a bucket apart.
func Sources(st *state.State, db OpenTenants) []layout.Source {
	settings := st.Settings()
	var out []layout.Source
	for _, key := range db.Keys() {
		if t := st.TenantWithData(key.Tenant); t == nil || t.GetIncarnation() != key.Incarnation {
			continue
		}
		out = append(out, layout.Source{
			Tenant: key.Tenant, Incarnation: key.Incarnation, Dir: db.Path(key),
			Labels:       labels.FromStrings(settings.GetTenantLabel(), key.Tenant, settings.GetReplicaLabel(), st.Cluster().GetId()),
			ReplicaLabel: settings.GetReplicaLabel(),
		})
	}
	return out
}
