package cleaner

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/recheck"
)

// minAuditInterval is the shortest time after a listing at which a failed query or compaction, or a member's
// return, causes another.
const minAuditInterval = time.Minute

// causes holds the values whose change makes a listing due before its time.
type causes struct {
	mayUpload, mayDestroy bool
	takenMs, acceptedMs   int64
	locations             string
	// failures counts the blocks that the members' queries and compactions have failed on.
	failures int64
	verdicts int64 // see recheck.Checker.Verdicts
}

func (p *Cleaner) currentCauses() causes {
	cluster := p.cfg.Cluster.State().Cluster()
	out := causes{
		mayUpload:  p.cfg.Claim.Refusal(claim.Upload) == nil,
		mayDestroy: p.cfg.Claim.Refusal(claim.Destroy) == nil,
		takenMs:    cluster.GetBucketClaim().GetTakenMs(),
		acceptedMs: cluster.GetAcceptedBlocksMs(),
		verdicts:   p.cfg.Rechecks.Verdicts(),
		locations:  health.BucketLocations(p.cfg.Cluster.Health()),
	}
	for _, h := range p.cfg.Cluster.Health() {
		c := h.GetReport().GetCatalogue()
		out.failures += c.GetDirectReads().GetUnreadable().GetCount() + c.GetCompaction().GetFailed().GetCount()
	}
	return out
}

// isAuditDue reports whether a listing would now find or settle a loss, or may change more than the last one.
func (p *Cleaner) isAuditDue(ctx context.Context, now time.Time) bool {
	if !p.counted || p.cfg.Reports == nil {
		return false
	}
	current := p.currentCauses()
	failed := current.failures > p.causes.failures || current.verdicts != p.causes.verdicts
	current.verdicts = p.causes.verdicts
	current.failures = p.causes.failures
	if current != p.causes || (failed && now.Sub(p.listedAt) >= minAuditInterval) {
		return true
	}
	listed := p.cfg.Marker.Inventory.Catalogue()
	reports := sync.OnceValue(func() map[string]*ship.UploadReport { return p.cfg.Reports(ctx, listed.Heard) })
	// New faults may come from an outage of only some objects.
	due := p.cfg.Marker.Inventory.Audit.HasNewFaults && now.Sub(p.listedAt) >= recheck.Delay
	due = due || (now.Sub(p.listedAt) >= minAuditInterval && p.hasLateReport(reports))
	for _, losses := range listed.Losses {
		due = due || slices.ContainsFunc(losses, func(l catalogue.Loss) bool { return l.FinalMs == 0 && ship.HaveUploadedAgain(reports(), &l) })
	}
	if due {
		p.late = lateReports{heard: listed.Heard, locations: current.locations, members: p.withAuditedReports(reports())}
	}
	return due
}

// withAuditedReports gives each silent member its complete report from the last audit. A repeated listing thus waits
// for fewer members than the listing before it, even if they never respond together.
func (p *Cleaner) withAuditedReports(members map[string]*ship.UploadReport) map[string]*ship.UploadReport {
	out := maps.Clone(members)
	for node, report := range members {
		if audited := p.cfg.Marker.Inventory.Audit.Members[node]; report == nil && audited.IsComplete() {
			rest := *audited
			rest.Uploads = nil // the catalogue has them
			out[node] = &rest
		}
	}
	return out
}

// lateReports holds the reports that have made a listing due, because their members may not respond twice in a row.
type lateReports struct {
	heard     map[string]int64
	locations string
	members   map[string]*ship.UploadReport
}

// hasLateReport reports whether a member that did not report all its uploads to the last audit responds now, or
// has left.
func (p *Cleaner) hasLateReport(reports func() map[string]*ship.UploadReport) bool {
	audit := p.cfg.Marker.Inventory.Audit
	healths := p.cfg.Cluster.Health()
	for node, report := range audit.Members {
		if report.IsComplete() {
			continue
		}
		i := slices.IndexFunc(healths, func(h *clusterpb.Health) bool { return h.GetReport().GetNode() == node })
		if i >= 0 && !health.HeardWithin(healths[i], health.ContactTimeout(healths[i])) {
			continue
		}
		if late, isMember := reports()[node]; late != nil || !isMember {
			return true
		}
	}
	return false
}

// newAudit returns the audit for a listing that follows the former catalogue, which may be nil.
func (p *Cleaner) newAudit(ctx context.Context, st *state.State, former *catalogue.Catalogue) *listing.Audit {
	if p.cfg.Reports == nil {
		return nil
	}
	now := p.cfg.Catalogue.Now()
	full := p.isBucketFull()
	heard := cmp.Or(former, &catalogue.Catalogue{}).Heard
	locations := health.BucketLocations(p.cfg.Cluster.Health())
	members := p.late.members
	if members == nil || p.late.locations != locations || !maps.Equal(p.late.heard, heard) {
		members = p.cfg.Reports(ctx, heard)
	}
	return &listing.Audit{
		LostOnNodes: health.CoverageOf(st, p.cfg.Cluster.Health(), now.UnixMilli()).Losses(),
		State:       st,
		Other:       p.cfg.Catalogue.Other(),
		Former:      former,
		Members:     members,
		Locations:   locations,
		IsUnwanted:  func(b *catalogue.Block) bool { return full && isUnwanted(st, b, now) },
		AllClusters: p.cfg.AllClusters,
		Rechecks:    p.cfg.Rechecks,
		Log:         p.cfg.Log,
	}
}

// isUnwanted reports whether the cluster has uploaded a block for a tenant whose deletion is final, or the block has
// expired.
func isUnwanted(st *state.State, b *catalogue.Block, now time.Time) bool {
	if b.Owner == 0 {
		return false
	}
	if b.Owner <= st.Purge(b.Tenant).GetThrough() {
		return true
	}
	t := st.Tenant(b.Tenant)
	return b.Owner == t.GetIncarnation() && b.MaxTime > 0 && b.MaxTime <= st.BucketLimit(t, now.UnixMilli())
}

// reopenErasures takes back that a deletion is erased if the last listing has a new block that may have its samples. It
// runs before the catalogue is published, so a failure is repeated.
func (p *Cleaner) reopenErasures(ctx context.Context) error {
	audit, listed := p.cfg.Marker.Inventory.Audit, p.cfg.Marker.Inventory.Catalogue()
	st := p.cfg.Cluster.State()
	if audit == nil || audit.Former == nil {
		return nil
	}
	var changes []*clusterpb.ChangeDeletion
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		for _, d := range t.GetDeletions().GetRecords() {
			mayHaveSamples := func(b catalogue.Block) bool {
				if state.IsExpiry(d) {
					former := audit.Former.Find(b.Tenant, b.ID)
					isNew := !b.Marked && (former == nil || former.Marked)
					return isNew && b.Owner != 0 && b.Resolution == 0 && b.MinTime <= d.GetEndMs() && b.Filtered < d.GetFinal()
				}
				unfiltered := b.UploadedMs < d.GetFinalMs() || b.Owner == 0
				return unfiltered && d.GetStartMs() < b.MaxTime && b.MinTime <= d.GetEndMs() && audit.Former.Find(b.Tenant, b.ID) == nil
			}
			if d.GetBucketErasedMs() != 0 && slices.ContainsFunc(listed.Of(t.GetId()), mayHaveSamples) {
				changes = append(changes, &clusterpb.ChangeDeletion{Tenant: t.GetId(), Id: d.GetId(), Action: clusterpb.ChangeDeletion_REOPEN})
			}
		}
	})
	for _, change := range changes {
		command := &clusterpb.Command{Actor: "node", Source: p.cfg.Node, Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: change}}
		if _, err := p.cfg.Cluster.Propose(ctx, command); err != nil { // a refusal means that the deletion is gone
			return err
		}
	}
	return nil
}
