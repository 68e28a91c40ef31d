package compaction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
)

// The times between two erasures of a tenant. Each lists the bucket, and downloads damaged blocks again.
const eraseInterval, damagedEraseInterval = time.Hour, 6 * time.Hour

// eraseTurn is the time after which an expiry of years of blocks lets compactions and other tenants proceed.
const eraseTurn = time.Minute

// erasure is the progress of erasing a tenant's deletions.
type erasure struct {
	deletions layout.Deletions    // that are final but not erased
	last      failure             // its retryAt is also set after a success
	blocked   int                 // number of blocks that need an operator
	obstacle  string              // describes the first of these blocks
	awaited   []rewrite.LeftBlock // the catalogue's blocks that still had deleted data
}

func (e *erasure) isDue() bool { return e != nil && !time.Now().Before(e.last.retryAt) }

// planErasure makes an erasure due when a deletion has advanced or the awaited blocks are gone, and adds the last
// result to the status.
func (t *tenant) planErasure(all layout.Deletions, listed *catalogue.Catalogue, status *Status) {
	open := slices.DeleteFunc(all, func(d layout.Deletion) bool { return d.Final == 0 || d.BucketErasedMs != 0 })
	if len(open) == 0 {
		t.erasure = nil
		return
	}
	isSame := func(a, b layout.Deletion) bool { return a.ID == b.ID && a.NodesErasedMs == b.NodesErasedMs }
	if t.erasure == nil || !slices.EqualFunc(t.erasure.deletions, open, isSame) {
		t.erasure = &erasure{deletions: open}
	}
	if e := t.erasure; len(e.awaited) > 0 {
		e.awaited = t.stillListed(e.awaited, listed)
		if len(e.awaited) == 0 {
			e.last.retryAt = time.Time{}
		}
	}
	if t.erasure.last.confirmed {
		status.Failures = append(status.Failures, t.erasure.last.err)
	}
	if len(status.Unerased) == 0 {
		status.UnerasedBlock = t.erasure.obstacle
	}
	status.Unerased = append(status.Unerased, slices.Repeat([]string{t.id}, t.erasure.blocked)...)
}

func (t *tenant) stillListed(blocks []rewrite.LeftBlock, listed *catalogue.Catalogue) []rewrite.LeftBlock {
	return slices.DeleteFunc(slices.Clone(blocks), func(b rewrite.LeftBlock) bool { return listed.Find(t.id, b.ID) == nil })
}

func (w *Worker) erase(ctx context.Context, t *tenant) {
	of := w.erasureOf(t.id)
	w.eraser.Resume(w.cfg.Catalogue.Latest())
	got, err := w.eraser.Erase(ctx, of)
	if got.Marked > 0 {
		w.cfg.Log.Info("erased deleted series from blocks in the bucket", "tenant", t.id, "rewritten", got.Rewritten, "marked", got.Marked, "left_alone", got.LeftAlone)
	}
	for _, d := range of.Deletions {
		if err == nil && d.BucketErasedMs == 0 && got.Proves(d) {
			err = w.reportErased(ctx, of, d)
		}
	}
	e := t.erasure
	switch {
	case ctx.Err() != nil, errors.Is(err, errOutdated), err == nil && got.Unfinished:
		return
	case err != nil:
		e.last = w.failAgain(ctx, e.last, fmt.Errorf("erase series of tenant %s: %w", t.id, err))
		w.failures.Inc()
		w.cfg.Log.Warn("failed to erase deleted series in the bucket, retrying", "tenant", t.id, "backoff", e.last.backoff, "err", err)
		return
	}
	e.awaited = t.stillListed(got.Left, w.cfg.Catalogue.Latest())
	blocked := slices.DeleteFunc(got.Left, func(b rewrite.LeftBlock) bool { return !b.NeedsOperator() })
	damaged := slices.ContainsFunc(blocked, func(b rewrite.LeftBlock) bool { return b.Reason == rewrite.BlockDamaged })
	// Expired samples stay hidden, so a block that keeps them only costs space. The audit reports its damage.
	blocked = slices.DeleteFunc(blocked, func(b rewrite.LeftBlock) bool { return of.Deletions.AreExpiries(b.Deletions) })
	if damaged && len(blocked) > e.blocked {
		e.last = w.failAgain(ctx, e.last, errors.New("a block is unreadable"))
		if !e.last.confirmed {
			return
		}
	}
	e.blocked = len(blocked)
	e.last = failure{retryAt: time.Now().Add(eraseInterval)}
	if damaged {
		e.last.retryAt = time.Now().Add(damagedEraseInterval)
	}
	if e.blocked > 0 {
		e.obstacle = fmt.Sprintf("%s (%s)", blocked[0].ID, blocked[0].Reason)
		w.cfg.Log.Warn("blocks with deleted series need muster bucket erase", "tenant", t.id, "blocks", e.blocked, "block", blocked[0].ID.String(), "reason", blocked[0].Reason)
	}
}

// reportErased commits that the bucket has no data of a deletion.
func (w *Worker) reportErased(ctx context.Context, of rewrite.Erasure, d layout.Deletion) error {
	listed, err := w.cfg.Catalogue.Current("") // fails if a member uploads to another bucket
	if err != nil {
		return err
	}
	if err := listing.CheckReads(ctx, w.cfg.Bucket); err != nil { // a proxy's page lists as an empty bucket
		return err
	}
	if err := d.CheckLosses(w.cfg.Cluster.State(), listed.LossesOf(of.Target.Tenant)); err != nil {
		return err
	}
	if err := w.confirm(ctx, of); err != nil {
		return err
	}
	change := &clusterpb.ChangeDeletion{Tenant: of.Target.Tenant, Id: d.ID, Action: clusterpb.ChangeDeletion_BUCKET_ERASED}
	resp, err := w.cfg.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: "node", Source: w.cfg.Node, Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: change},
	})
	if err == nil && resp.GetRefusal() != nil {
		return errors.New(resp.GetRefusal().GetMessage())
	}
	return err
}
