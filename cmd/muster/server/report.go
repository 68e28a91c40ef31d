package server

import (
	"time"

	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// localReport provides this node's health report for heartbeats to the leader. On the leader it
// also leases rate limit tokens to the nodes.
type localReport struct {
	node   *Node
	tokens *rate.Pool
}

// maxReportedTenants is the maximum number of tenants with refused samples listed in a heartbeat.
const maxReportedTenants = 10

func (r localReport) Report(out *clusterpb.Report) {
	n := r.node
	out.Announced = n.ingest.Announced()
	out.Series = int64(n.TSDB.HeadSeries())
	if _, free, err := n.DataDir.DiskUsage(); err == nil {
		out.DiskFreeBytes = free
	}
	if n.Shipper != nil {
		out.HasBucket, out.BucketId, out.UnshippedBlocks = true, n.bucket.ID(), int64(n.Shipper.Pending())
		out.UnshippedExpiryMs = n.TSDB.UnshippedExpiry()
		if since, err := n.bucket.Failing(); err != nil {
			out.BucketError, out.BucketFailingMs = reports.Excerpt(err), max(time.Since(since).Milliseconds(), 1)
		}
	}
	out.DemandTenants, out.DemandSamples = n.ingest.Rates.Demands()
	out.TokenRequests = n.ingest.Rates.TokenRequests()
	for _, r := range n.ingest.Account.RefusedTenants(maxReportedTenants) {
		out.RefusedTenants = append(out.RefusedTenants, &clusterpb.RefusedTenant{
			Tenant: r.Tenant, Reason: r.Reason, RefusedPerSecond: r.RefusedPerSecond, AcknowledgedPerSecond: r.SamplesPerSecond,
		})
	}
	out.TenantLosses = n.ingest.Account.Losses(maxReportedTenants)
	out.Emptied, out.RemovalProgress = n.Evacuator.Progress()
	out.KeptStores = n.Custodian.KeptStores()
	out.Gaps, out.Replaying = n.healer.Gaps(), !n.Ready.replayed.Load()
	out.Repair, out.Watermarks = n.healer.Progress(), n.backfiller.Watermarks()
	if backfill := n.backfiller.Progress(); backfill != nil {
		out.Repair, backfill.Backfill = backfill, true
	}
	for store, minutes := range n.missed.Stores() {
		out.MissedStores = append(out.MissedStores, &clusterpb.MissedStore{Store: n.Cluster.State().Store(store).GetId(), Minutes: int64(minutes)})
	}
	n.reportLimits(out)
	lines := n.Ready.Failed()
	if out.StorageTrouble != "" {
		lines = append(lines, out.StorageTrouble)
	}
	out.Ready = len(lines) == 0
	if !out.Ready {
		out.NotReadyReason = lines[0]
	}
}

// DeclareGap implements cluster.GapDeclarer.
func (r localReport) DeclareGap(since, until time.Time) error {
	if err := r.node.watermarks.Reset(since); err != nil {
		return err
	}
	return r.node.TSDB.Gaps().Declare(since, until)
}

// SetParts passes to the rate limiter the fraction of each tenant's samples that this node
// receives.
func (r localReport) SetParts(of map[uint64]float64, rest float64) {
	r.node.ingest.Rates.SetParts(of, rest)
}

// Lease implements cluster.Lender.
func (r localReport) Lease(node string, requests []*clusterpb.TokenRequest) []*clusterpb.TokenLease {
	return r.tokens.Lease(node, requests, time.Now())
}

// SetLeases implements cluster.Lender.
func (r localReport) SetLeases(requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time) {
	r.node.ingest.Rates.SetLeases(requests, answers, asked)
}

// TenantSize returns the number of series and bytes that this node holds for a tenant. A series is
// counted only on its first replica, so the sum over all nodes counts it once.
func (r localReport) TenantSize(tenant string, incarnation uint64) (series, bytes int64) {
	st := r.node.Cluster.State()
	t := st.TenantWithData(tenant)
	if t.GetIncarnation() != incarnation {
		return 0, 0
	}
	var first *tsdb.SlotSet
	self := ring.Store(st.StoreByID(r.node.DataDir.StoreID[:]).GetNumber())
	if of := st.RingByID(t.GetRoute().GetRing()); of != nil && self != 0 {
		first = tsdb.NewSlotSet(of.Table.Slots(), func(slot int) bool {
			replicas := of.Table.At(slot).Replicas
			return replicas.Len() > 0 && replicas.At(0) == self
		})
	}
	return r.node.TSDB.Usage().Size(tsdb.Key{Tenant: tenant, Incarnation: incarnation}, first)
}
