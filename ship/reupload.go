package ship

import (
	"cmp"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/erase"
)

// A node returns its shipped blocks to waiting if the catalogue has a loss in their time. The ledger records that
// before the node reports the catalogue as applied, so a crash only repeats the step. A build with such a block
// subtracts no shipped block, because other members may not know of the loss yet.

// uploadMemory is the retention of a node's record of an upload that a listing has checked. The next catalogue may continue from
// an older one, as after a move to another bucket.
const uploadMemory = 48 * time.Hour

// UploadReport is a member's input to a listing.Audit.
type UploadReport struct {
	// Uploads holds the blocks that the node has uploaded since the requested time and until UntilMs.
	Uploads []catalogue.Block `json:"uploads,omitempty"`
	UntilMs int64             `json:"until_ms"`
	// Truncated is true if there are later uploads.
	Truncated bool `json:"truncated,omitzero"`
	// AppliedMs is the last listing whose losses the node has applied. Busy lists the tenants for whose losses it still
	// has blocks to upload.
	AppliedMs int64    `json:"applied_ms"`
	Busy      []string `json:"busy,omitempty"`
	// Lacks lists the losses whose samples the nodes lack because of a restore or a wrong clock.
	Lacks []ulid.ULID `json:"lacks,omitempty"`
	// Erased holds, for each loss, the numbers of samples of its time that the node has erased for later deletions.
	Erased map[ulid.ULID][]erase.Count `json:"erased,omitempty"`
	// Damaged holds the errors of the blocks in which the node has found damage.
	Damaged map[ulid.ULID]string `json:"damaged,omitempty"`
}

// IsComplete reports whether the member has responded, and has named all its uploads.
func (r *UploadReport) IsComplete() bool { return r != nil && !r.Truncated }

// HaveUploadedAgain reports whether all members have uploaded the samples that they have of a loss.
func HaveUploadedAgain(members map[string]*UploadReport, l *catalogue.Loss) bool {
	for _, r := range members {
		if r == nil || r.AppliedMs < l.NoticedMs || slices.Contains(r.Busy, l.Tenant) {
			return false
		}
	}
	return true
}

// maxReportedUploads limits the size of an UploadReport. The next report continues it.
const maxReportedUploads = 4096

// Report returns this node's UploadReport. The argument is its entry in catalogue.Header.Heard.
func (s *Shipper) Report(heardMs int64) *UploadReport {
	out := &UploadReport{}
	s.noting.Lock()
	out.UntilMs = s.cfg.Now().UnixMilli()
	if heardMs > out.UntilMs { // the clock was wrong
		heardMs = 0
	}
	entries := s.cfg.Ledger.uploadsSince(time.UnixMilli(heardMs))
	s.noting.Unlock()
	if len(entries) > maxReportedUploads {
		out.UntilMs = entries[maxReportedUploads].Verified.UnixMilli()
		out.Truncated = true
		entries = entries[:maxReportedUploads]
	}
	for _, e := range entries {
		out.Uploads = append(out.Uploads, *e.Upload)
	}
	if s.cfg.Damaged != nil {
		out.Damaged = s.cfg.Damaged()
	}
	applied := s.applied.Load()
	if applied == nil {
		return out
	}
	out.AppliedMs = applied.ListedMs
	out.Erased = s.erasedOf(applied)
	for _, losses := range applied.Losses {
		for _, l := range losses {
			if s.cfg.Lacks(&l) {
				out.Lacks = append(out.Lacks, l.ID)
			}
		}
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	for _, state := range s.states {
		if slices.ContainsFunc(state.pending, func(b blockdir.Block) bool { return lastLoss(applied, state.src, b) != 0 }) {
			out.Busy = append(out.Busy, state.src.Tenant)
		}
	}
	return out
}

// erasedOf returns UploadReport.Erased.
func (s *Shipper) erasedOf(c *catalogue.Catalogue) map[ulid.ULID][]erase.Count {
	if s.cfg.Erased == nil {
		return nil
	}
	erased := map[ulid.ULID][]erase.Count{}
	for tenant, losses := range c.Losses {
		counts := map[uint64][]tsdb.ErasedCount{}
		for _, l := range losses {
			if _, read := counts[l.Owner]; !read {
				counts[l.Owner] = s.cfg.Erased(tsdb.Key{Tenant: tenant, Incarnation: l.Owner})
			}
			for _, n := range counts[l.Owner] {
				if n.Final > l.Filtered && n.MinTime < l.MaxTime && l.MinTime <= n.MaxTime {
					erased[l.ID] = append(erased[l.ID], n.Count)
				}
			}
		}
	}
	return erased
}

// Expect records a block that this node has uploaded, so that it is missed even if no listing ever has it.
func (s *Shipper) Expect(b catalogue.Block) error {
	s.noting.Lock()
	defer s.noting.Unlock()
	return s.cfg.Ledger.Record(Entry{Tenant: b.Tenant, Incarnation: b.Owner, Block: b.ID, Upload: &b, Verified: s.cfg.Now().UTC()})
}

func (s *Shipper) expectUpload(src layout.Source, m layout.Meta) error {
	if s.cfg.Catalogue == nil {
		return nil
	}
	text, err := m.Encode()
	if err != nil {
		return err
	}
	parsed, err := catalogue.ParseMeta(text, m.ULID, catalogue.Labels{Replica: src.ReplicaLabel})
	if err != nil {
		return err
	}
	parsed.Tenant = src.Tenant
	parsed.Owner = src.Incarnation
	return s.Expect(parsed.Block)
}

// mayForget reports whether the ledger no longer needs the entry of an upload.
func (s *Shipper) mayForget(upload Entry) bool {
	age := s.cfg.Now().Sub(upload.Verified)
	applied := s.applied.Load()
	heard := applied != nil && upload.Verified.UnixMilli() < applied.Heard[s.cfg.Node]
	return age > ForgetAfter || (heard && age > uploadMemory)
}

// isLossOf reports whether a local block may have samples of a loss.
func isLossOf(l *catalogue.Loss, src layout.Source, b blockdir.Block) bool {
	return l.Owner == src.Incarnation && l.MinTime < b.MaxTime && b.MinTime < l.MaxTime && (!l.Imported || l.Compacted)
}

// lastLoss returns when the last loss in a local block's time was noticed, or 0.
func lastLoss(c *catalogue.Catalogue, src layout.Source, b blockdir.Block) (noticedMs int64) {
	for _, l := range c.LossesOf(src.Tenant) {
		if isLossOf(&l, src, b) {
			noticedMs = max(noticedMs, l.NoticedMs)
		}
	}
	return noticedMs
}

// newCatalogue returns the current catalogue if its losses are not applied yet, or nil.
func (s *Shipper) newCatalogue() *catalogue.Catalogue {
	if s.cfg.Catalogue == nil {
		return nil
	}
	if c := s.cfg.Catalogue(); c != s.applied.Load() {
		return c
	}
	return nil
}

// ApplyLosses returns the blocks that were shipped before a loss in their time to waiting. The catalogue may be nil.
func (s *Shipper) ApplyLosses(c *catalogue.Catalogue) (failure error) {
	for _, state := range s.states {
		if len(c.LossesOf(state.src.Tenant)) == 0 {
			continue
		}
		local, _ := scan(state.src, func(ulid.ULID) bool { return false }) // the tenant's own scan reports unreadable blocks
		for _, b := range local.blocks {
			e, recorded := s.cfg.Ledger.Entry(state.src.Tenant, state.src.Incarnation, b.ULID)
			lost := s.newlyLost(c, state.src, b, e)
			if len(lost) == 0 || (!recorded && !s.shippedBySources(state.src, b)) {
				continue
			}
			e = e.withLoss(b, lost)
			e.LossMs = lastLoss(c, state.src, b)
			if err := s.cfg.Ledger.Record(e); err != nil {
				s.cfg.Ledger.keepInMemory(e) // retention must spare the block; a restart applies the loss again
				failure = cmp.Or(failure, err)
			}
			state.listed = changes{}
		}
	}
	return failure
}

// withoutShipped makes all inputs of a build count as waiting if the bucket has lost the samples of one.
func withoutShipped(inputs []input) []input {
	if slices.ContainsFunc(inputs, func(in input) bool { return in.Lost }) {
		for i := range inputs {
			inputs[i].wasShipped = inputs[i].Shipped
			inputs[i].Shipped = false
		}
	}
	return inputs
}
