package server

import (
	"context"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// maxReported is the maximum number of damaged blocks listed in a heartbeat.
const maxReported = 5

// reportDamage adds damaged blocks, and tenants that failed to open, to a heartbeat.
func (r *localReport) reportDamage(out *clusterpb.Report) {
	damaged := r.db.DamagedBlocks()
	out.DamagedBlocksTotal = int64(len(damaged))
	for _, b := range damaged[:min(len(damaged), maxReported)] {
		out.DamagedBlocks = append(out.DamagedBlocks, &clusterpb.DamagedBlock{
			Tenant: b.Tenant, Block: b.Block.String(), Cause: b.Cause, Folder: b.Folder,
		})
	}
	closed := r.db.ClosedTenants()
	ids := make([]string, len(closed))
	for i, t := range closed {
		ids[i] = t.Tenant
	}
	health.ReportClosed(out, ids, func(i int) string { return reports.Excerpt(closed[i].Cause) })
}

// blockCheck returns the function that verifies a block before it is uploaded.
func blockCheck(db *tsdb.DB) func(context.Context, layout.Source, ulid.ULID) error {
	return func(ctx context.Context, s layout.Source, id ulid.ULID) error {
		return db.CheckBlock(ctx, tsdb.Key{Tenant: s.Tenant, Incarnation: s.Incarnation}, id)
	}
}
