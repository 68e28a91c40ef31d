package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Uploads returns the command that records the members' upload progress and the new losses, or nil if there
// is nothing to record. Epochs that were closed before forgetBefore are about to expire.
//
// The progress stays unchanged while it is undecided whether samples are lost: an absent node may return
// until its epochs expire, and missing samples may be restored until they expire, their loss is accepted, or a
// repair has found that a power cut destroyed them.
func Uploads(s *state.State, healths []*clusterpb.Health, now, forgetBefore int64) *clusterpb.RecordUploads {
	if !slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return h.GetReport().GetHasBucket() }) {
		return nil
	}
	absent, forgotten := NotHeardFor(healths, ContactTimeout(healths...)), s.Reach()(ring.Period{End: forgetBefore})
	out, expiry := &clusterpb.RecordUploads{Progress: uploadProgress(s, healths, absent, now)}, ExpiryTime(healths, now)
	walkUploadFaults(reportedCopies(s, healths, absent), now, func(t *clusterpb.Tenant, parts []coverage.Part) {
		var losses []*clusterpb.BucketLoss
		for _, p := range parts {
			final := p.Period
			switch retention := s.TenantConfig(t).Retention; {
			case p.Verdict == coverage.Accepted, p.Verdict == coverage.PowerCut && len(p.Stores(coverage.Fetched)) > 0:
			case retention == 0, p.Verdict == coverage.Unavailable && p.Period.End >= forgotten.End:
				final.End = -coverage.FarTime
			default:
				final.End = min(final.End, expiry-retention)
			}
			if final != p.Period {
				out.Progress = nil
			}
			isKnown := func(l *clusterpb.BucketLoss) bool { return l.GetBeginMs() <= final.Begin && final.End <= l.GetEndMs() }
			if final.Begin <= final.End && !slices.ContainsFunc(t.GetBucketLosses(), isKnown) {
				losses = append(losses, &clusterpb.BucketLoss{BeginMs: final.Begin, EndMs: final.End})
			}
		}
		if len(losses) > 0 {
			out.Tenants = append(out.Tenants, &clusterpb.TenantBucketLosses{Tenant: t.GetId(), Incarnation: t.GetIncarnation(), Losses: state.MergeBucketLosses(losses)})
		}
	})
	if out.GetProgress() == nil && len(out.GetTenants()) == 0 {
		return nil
	}
	return out
}

// uploadProgress returns the progress that all members have reached, or nil if a member's is unknown.
func uploadProgress(s *state.State, healths []*clusterpb.Health, absent state.Absence, now int64) *clusterpb.UploadProgress {
	all, reported := &clusterpb.UploadProgress{WrittenMs: now, BeforeMs: now}, 0
	for _, h := range healths {
		r := h.GetReport()
		if m, own := s.Member(r.GetNode()), r.GetUploads(); m != nil && absent(m) == "" && own != nil && !r.GetReplaying() && r.GetClosedTenantsTotal() == 0 {
			all.WrittenMs, all.BeforeMs = min(all.GetWrittenMs(), own.GetWrittenMs()), min(all.GetBeforeMs(), own.GetBeforeMs())
			reported++
		}
	}
	if reported < len(s.Members()) {
		return nil
	}
	if s.Cluster().GetUploads() != nil { // older blocks that await their upload are copies
		all.BeforeMs = max(all.GetBeforeMs(), state.UnshippedFrom(s, nil, now))
	}
	return all
}

// walkUploadFaults calls visit for each tenant, with its faults after the recorded upload progress.
func walkUploadFaults(copies *allCopies, now int64, visit func(*clusterpb.Tenant, []coverage.Part)) {
	type key struct {
		tenant string
		source coverage.Source
	}
	copies.forBucket = true
	s, known := copies.st, map[key][]coverage.Part{}
	pending := s.Reach()(ring.Period{Begin: now, End: now})
	faults := func(tenant string, source coverage.Source) []coverage.Part {
		k := key{tenant, source.Within(pending)}
		if _, ok := known[k]; !ok {
			known[k] = coverage.View{State: s, Now: now, Tenant: tenant, Copies: copies.of(tenant, source.RingID())}.UploadFaults(k.source)
		}
		return known[k]
	}
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		class := t.GetId()
		if t.GetFsync() == nil { // the others may have survived a power cut
			class = copies.classOf(t)
		}
		var parts []coverage.Part
		pending.Begin = state.UnshippedFrom(s, t, now)
		for _, source := range coverage.UnexpiredSources(s, t, pending, now, -coverage.FarTime) {
			for _, p := range faults(class, source) {
				if within, ok := coverage.Intersect(p.Period, source.Period); ok {
					p.Period = within
					parts = append(parts, p)
				}
			}
		}
		visit(t, parts)
	})
}
