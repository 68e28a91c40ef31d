package ship

import (
	"context"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"
)

// recordUploads records in the bucket the blocks that are about to be uploaded. Once per process it
// also records all local blocks, because older releases recorded none. An error does not stop
// uploads, and the next scan records all blocks again.
func (s *Shipper) recordUploads(ctx context.Context, src Source, state *sourceState, found found) error {
	if s.cfg.Uploads == nil {
		return nil
	}
	var made, uploading []ulid.ULID
	for _, b := range found.blocks {
		if b.Compaction.Level <= 1 && b.Stats.NumSamples > 0 && !s.shippedBySources(b) {
			uploading = append(uploading, b.ULID)
		}
	}
	if !state.recorded {
		made = slices.Collect(maps.Keys(found.present))
	}
	if len(made)+len(uploading) == 0 {
		return nil
	}
	if err := s.cfg.Uploads.Note(ctx, src, made, uploading); err != nil {
		state.recorded = false
		return err
	}
	state.recorded = state.recorded || found.present != nil
	return nil
}

// recordEnd records in the bucket that uploads have finished. Otherwise, when the tenant is
// deleted, blocks that the Compactor has since removed would look like running uploads. A failure
// only causes unnecessary deletion marks.
func (s *Shipper) recordEnd(ctx context.Context, src Source, shipped []ulid.ULID, state *sourceState) {
	if s.cfg.Uploads == nil || len(shipped) == 0 {
		return
	}
	var uploading []ulid.ULID
	for _, b := range state.pending {
		if b.Stats.NumSamples > 0 && !s.shippedBySources(b) {
			uploading = append(uploading, b.ULID)
		}
	}
	if err := s.cfg.Uploads.Note(ctx, src, shipped, uploading); err != nil {
		s.log.Debug("failed to record finished uploads", "tenant", src.Tenant, "err", err)
	}
}
