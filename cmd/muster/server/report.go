package server

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/api/ports"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/api/trust"
	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/cluster/repair"
	"github.com/muster-metrics/muster/cluster/ruler/doubled"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server/datadir"
	"github.com/muster-metrics/muster/cmd/muster/server/deletedseries"
	"github.com/muster-metrics/muster/cmd/muster/server/quota"
	"github.com/muster-metrics/muster/cmd/muster/server/tenantdata"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// localReport provides this node's health report for heartbeats to the leader. On the leader it also
// divides the tenants' cluster-wide rate limits among the nodes, as tokens that each allow one sample.
type localReport struct {
	metricUses  *metricuse.Tracker
	state       func() *state.State
	ready       *readiness
	ports       *ports.Ports
	trust       *trust.Guard
	ingest      *ingest.Ingester
	tokens      *rate.Pool
	bucketReads *history.Client // may be nil

	dir      *datadir.Dir
	limits   *oslimit.Limits
	shards   *quota.Shards
	db       *tsdb.DB
	throttle *throttle.Governor
	dropper  *tenantdata.Dropper
	bucket   *Bucket // nil if no bucket is configured

	custodian  *decommission.Custodian
	evacuator  *decommission.Evacuator
	missed     *quorum.Missed
	healer     *repair.Healer
	copier     *repair.Copier
	watermarks *repair.Watermarks
	eraser     *deletedseries.Eraser
	ruler      func() *clusterpb.RulerStatus
	recorded   *doubled.Finder

	freeBytes    durable.Reading[int64]
	otherBackups atomic.Pointer[[]string] // see warnOfSecondCluster
}

// connectReport gives this node's health report references to the components that it describes. This
// is a separate step because cluster.Node needs the report when it is constructed, before most of
// those components exist. It does not use the report until Open.
func (n *Node) connectReport() {
	*n.report = localReport{
		state:       n.Cluster.State,
		ready:       n.Ready,
		ports:       n.ports,
		trust:       n.trust,
		ingest:      n.ingest,
		tokens:      &rate.Pool{},
		bucketReads: n.bucketReads,
		dir:         n.DataDir,
		limits:      n.processLimits,
		db:          n.TSDB,
		bucket:      n.Bucket,
		custodian:   n.Custodian,
		evacuator:   n.Evacuator,
		missed:      n.missed,
		healer:      n.healer,
		copier:      n.copier,
		watermarks:  n.watermarks,
		throttle:    n.throttle,
		dropper:     n.dropper,
		shards:      quota.NewShards(n.DataDir.StoreID, n.TSDB),
		eraser:      n.newSeriesEraser(),
	}
}

// maxReportedTenants is the maximum number of tenants with refused samples listed in a heartbeat.
const maxReportedTenants = 10

// Report fills in this node's part of a heartbeat.
func (r *localReport) Report(out *clusterpb.Report) {
	out.Replaying = !r.ready.replayed.Load() // read first: during the replay, the other fields are incomplete
	out.Announced = r.ingest.Announced()
	out.Series = int64(r.db.HeadSeries())
	out.DiskFreeBytes = cmp.Or(r.freeBytes.Get(r.measureDisk), out.GetDiskFreeBytes())
	if b := r.bucket; b != nil {
		out.HasBucket, out.BucketId, out.UnshippedBlocks = true, b.objects.ID(), int64(b.Shipper.Pending())
		out.UnshippedExpiryMs, out.Catalogue = r.db.UnshippedExpiry(), b.watcher.Status()
		if p := r.db.Usage().UploadProgress(); p != nil {
			out.Uploads = &clusterpb.UploadProgress{WrittenMs: p.Written, BeforeMs: p.Before}
		}
		if since, err := b.objects.Failing(); err != nil {
			out.BucketError, out.BucketFailingMs = reports.Excerpt(err), max(time.Since(since).Milliseconds(), 1)
		}
	}
	out.DemandTenants, out.DemandSamples = r.ingest.Rates.Demands()
	out.TokenRequests = r.ingest.Rates.TokenRequests()
	for _, t := range r.ingest.Account.RefusedTenants(maxReportedTenants) {
		out.RefusedTenants = append(out.RefusedTenants, &clusterpb.RefusedTenant{
			Tenant:                t.Tenant,
			Reason:                t.Reason,
			RefusedPerSecond:      t.RefusedPerSecond,
			AcknowledgedPerSecond: t.SamplesPerSecond,
		})
	}
	out.TenantLosses = r.ingest.Account.Losses(maxReportedTenants)
	out.DeltaMetrics, out.MergedScopes = r.ingest.Account.MisleadingMetrics(maxReportedTenants)
	out.Emptied, out.RemovalProgress = r.evacuator.Progress()
	out.KeptStores = r.custodian.KeptStores()
	out.Gaps, out.Erasure = r.healer.Gaps(), r.eraser.Progress()
	out.Repair, out.Watermarks = r.healer.Progress(), r.copier.Watermarks()
	if copying := r.copier.Progress(); copying != nil {
		out.Repair, copying.Backfill = copying, true
	}
	st := r.state()
	out.MissedStores = r.missed.Summaries(func(s ring.Store) []byte { return st.Store(s).GetId() })
	out.NeededShards = r.shards.Needed(st, time.Now())
	r.reportLimits(out)
	r.reportGateways(out)
	lines := r.ready.Failed()
	out.Serves = len(lines) == 0 && !out.GetRefusesSamples()
	if out.StorageTrouble != "" {
		lines = append(lines, out.StorageTrouble)
	}
	out.Ready = len(lines) == 0
	if !out.Ready {
		out.NotReadyReason = lines[0]
	}
	r.reportShortage(out)
	r.reportThrottled(out)
	if names := r.otherBackups.Load(); names != nil {
		out.OtherBackups = *names
	}
	out.Ruler = r.ruler()
	out.ServedCertificates = r.ports.Certificates()
	r.trust.FillReport(out)
	out.DoubledMetrics = r.recorded.Report()
	out.RecentDrops = r.dropper.Recent(maxReportedTenants)
}

// measureDisk returns the free bytes in the data directory, or 0 if they are unknown.
func (r *localReport) measureDisk() int64 {
	_, free, _ := r.dir.DiskUsage()
	return free
}

// reportLimits adds to a heartbeat how close the process is to its OS limits and whether this node
// refuses samples.
func (r *localReport) reportLimits(out *clusterpb.Report) {
	u := r.limits.Usage()
	out.Descriptors, out.DescriptorsLimit = u.Descriptors, u.MaxDescriptors
	out.MemoryMaps, out.MemoryMapsLimit = u.Maps, u.MaxMaps
	out.StorageTrouble, out.RefusesSamples = r.db.RefusalReason()
	r.reportDamage(out)
}

// DeclareGap implements cluster.GapDeclarer. It durably records that this node may be missing samples
// in a time range, discards the copying progress made since the start of that range, and restarts the tracking of queries.
func (r *localReport) DeclareGap(since, until time.Time) error {
	r.metricUses.DeclareGap(until)
	if err := r.watermarks.Reset(since); err != nil {
		return err
	}
	return r.db.Gaps().Declare(since, until)
}

// SetParts passes to the rate limiter the fraction of each tenant's samples that this node
// receives.
func (r *localReport) SetParts(of map[uint64]float64, rest float64) {
	r.ingest.Rates.SetParts(of, rest)
}

// Lease implements cluster.Lender. On the leader, it grants a node part of the tenants' rate limits,
// as tokens that each allow one sample.
func (r *localReport) Lease(node string, requests []*clusterpb.TokenRequest) []*clusterpb.TokenLease {
	return r.tokens.Lease(node, requests, time.Now())
}

// SetLeases implements cluster.Lender. It passes the tokens that the leader has granted to this node's
// rate limiter.
func (r *localReport) SetLeases(requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time) {
	r.ingest.Rates.SetLeases(requests, answers, asked)
}

// TenantSize returns the number of series and bytes that this node holds for a tenant. A series is
// counted only on its first replica, so the sum over all nodes counts it once.
func (r *localReport) TenantSize(tenant string, incarnation uint64) (series, bytes int64) {
	st := r.state()
	t := st.TenantWithData(tenant)
	if t.GetIncarnation() != incarnation {
		return 0, 0
	}
	var first *tsdb.SlotSet
	self := ring.Store(st.StoreByID(r.dir.StoreID[:]).GetNumber())
	if table := st.TableOf(t, t.GetRoute()); table != nil && self != 0 {
		first = tsdb.NewSlotSet(table.Slots(), func(slot int) bool {
			replicas := table.At(slot).Replicas
			return replicas.Len() > 0 && replicas.At(0) == self
		})
	}
	return r.db.Usage().Size(tsdb.Key{Tenant: tenant, Incarnation: incarnation}, first)
}
