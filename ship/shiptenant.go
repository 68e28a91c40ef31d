package ship

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
	"github.com/muster-metrics/muster/tsdb/pace"
)

const (
	// confirmationTTL is how long failed uploads are retried without checking again that the tenant
	// exists, which costs a Raft log entry. If the tenant is deleted meanwhile, its blocks are
	// still found through the upload records in the bucket.
	confirmationTTL = 15 * time.Minute

	// maxIDAge is how long failed uploads are retried under the same block ID. Thanos and the Purger
	// assume that the upload of a block with a much older ID was abandoned.
	maxIDAge = 6 * time.Hour
)

// shipTenant builds the windows of one tenant for which this node is the builder. No build starts
// after ctx is canceled, but a running build continues until the work context ends.
func (s *Shipper) shipTenant(ctx, work context.Context, state *sourceState, round *round, r *result) {
	due, blocks := s.dueJobs(state, round.forced)
	if len(due) > 0 {
		if err := round.probe(); err != nil {
			s.m.failures.WithLabelValues(state.src.Tenant).Add(float64(blocks))
			r.fail(err)
			return
		}
	}
	var jobs []job
	for _, j := range due {
		if s.isBuilder(&j, round.candidates(j.Key())) {
			s.assignID(j)
			jobs = append(jobs, j)
		} else {
			r.errs.add(j.err) // keep reporting the failure until the window is shipped
		}
	}
	var planned []ulid.ULID
	announce := func(ctx context.Context) error {
		planned = append(planned, idsOf(jobs)...)
		// Record uploads before checking that the tenant exists, so that deleting it finds them all.
		r.fail(s.recordUploads(ctx, state, jobs))
		r.unconfirmed = s.confirm(ctx, state, jobs)
		return r.unconfirmed
	}
	if announce(ctx) != nil {
		return
	}
	work = pace.WithProgress(work, func() { s.progress.Add(1) })
	for _, j := range jobs {
		// An ID also ages while a backlog of large windows is built. The next scan assigns new IDs.
		if ctx.Err() != nil || r.unconfirmed != nil || s.cfg.Now().Sub(j.id.Timestamp()) >= 2*maxIDAge {
			break
		}
		j.announce = announce
		uploaded, err := s.buildPartOrWhole(work, state, j)
		if uploaded {
			r.uploaded++
		}
		r.fail(s.noteOutcome(j, err))
		if errors.Is(err, bucket.ErrTimeout) {
			break
		}
	}
	// Record that the uploads have finished. Otherwise, when the tenant is deleted, blocks that the
	// Compactor has since removed would look like running uploads. A failure only causes unnecessary
	// deletion marks.
	if running := idsOf(jobs); s.cfg.Uploads != nil && len(running) < len(planned) {
		if err := s.cfg.Uploads.Note(work, state.src, planned, running); err != nil {
			s.log.Debug("failed to record finished uploads", "tenant", state.src.Tenant, "err", err)
		}
	}
}

// assignID gives the job a new block ID, unless it can still use the ID of its previous attempt. An ID must not be
// older than the job's local blocks, because a backup that knows the ID is taken to have its samples.
func (s *Shipper) assignID(j job) {
	now := s.cfg.Now()
	hasGrown := j.content == "" && j.waiting > j.idBlocks // uploadBuilt detects a change of content
	if now.Sub(j.id.Timestamp()).Abs() < maxIDAge && !hasGrown {
		return
	}
	j.id, j.content, j.variants = catalogue.WithForm(s.newID(now), exported.Plain), "", nil
	j.idBlocks = j.waiting
}

func (s *Shipper) newID(now time.Time) ulid.ULID {
	if s.cfg.NewID != nil {
		return s.cfg.NewID(now)
	}
	// With the default entropy, IDs of one millisecond may differ only in the bytes that WithForm replaces.
	return ulid.MustNew(ulid.Timestamp(now), rand.Reader)
}

// idsOf returns the block IDs of the jobs that have one.
func idsOf(jobs []job) (ids []ulid.ULID) {
	for _, j := range jobs {
		if !j.id.IsZero() {
			ids = append(append(ids, j.id), j.variants...)
		}
	}
	return ids
}

// noteOutcome stores the result of a build in its job, and returns the error with the window's time.
func (s *Shipper) noteOutcome(j job, err error) error {
	if err != nil {
		s.m.failures.WithLabelValues(j.Tenant).Inc()
		err = fmt.Errorf("ship the blocks from %s: %w", time.UnixMilli(j.MinTime).UTC().Format(time.RFC3339), err)
		j.failures++
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	j.err, j.failedAt = err, time.Now()
	return err
}

// recordUploads records in the bucket the IDs under which the jobs upload. Once per process it also
// records the local blocks that an older release may have uploaded under their own IDs without a
// record. An error does not stop uploads, and the next scan records the IDs again.
func (s *Shipper) recordUploads(ctx context.Context, state *sourceState, jobs []job) error {
	if s.cfg.Uploads == nil || len(state.unrecorded)+len(jobs) == 0 {
		return nil
	}
	if err := s.cfg.Uploads.Note(ctx, state.src, state.unrecorded, idsOf(jobs)); err != nil {
		state.unrecorded = slices.Compact(slices.SortedFunc(slices.Values(append(state.unrecorded, idsOf(jobs)...)), ulid.ULID.Compare))
		return err
	}
	state.unrecorded = nil
	return nil
}

// confirm checks that the tenant still exists, unless it was checked recently for the same block IDs.
func (s *Shipper) confirm(ctx context.Context, state *sourceState, jobs []job) (err error) {
	if time.Since(state.confirmedAt) >= confirmationTTL {
		state.confirmed = nil
	}
	if s.cfg.Confirm != nil && slices.ContainsFunc(idsOf(jobs), func(id ulid.ULID) bool { return !slices.Contains(state.confirmed, id) }) {
		if err = s.cfg.Confirm(ctx, state.src); err == nil {
			state.confirmed, state.confirmedAt = idsOf(jobs), time.Now()
		} else {
			err = fmt.Errorf("%s.%d: %w", state.src.Tenant, state.src.Incarnation, err)
		}
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	state.unconfirmed = err != nil
	return err
}
