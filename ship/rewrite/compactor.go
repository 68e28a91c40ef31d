package rewrite

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// Compactor runs the jobs that package compaction plans. Several nodes and a Thanos Compactor may work on the same
// blocks at once. Its methods return ErrRelist if the catalogue behind a job is outdated. They are not safe for
// concurrent use.
type Compactor struct{ Rewriter }

// Compact replaces blocks that have the same external labels, owner and form with one block.
func (c *Compactor) Compact(ctx context.Context, of Erasure, blocks []catalogue.Block) error {
	t, err := c.forTenant(of)
	if err != nil {
		return err
	}
	// The output must not bring back a block that has been marked since the listing.
	proceed := func(ctx context.Context) error {
		if err := t.confirm(ctx); err != nil {
			return err
		}
		return layout.Each(ctx, blocks, func(ctx context.Context, b catalogue.Block) error {
			return t.checkUnmarked(ctx, b.ID, layout.DeletionMark, layout.NoCompactMark)
		})
	}
	if err := proceed(ctx); err != nil {
		return err
	}
	inputs := make([]*layout.Download, len(blocks))
	for i, b := range blocks {
		inputs[i] = t.newDownload(b)
		defer inputs[i].Remove()
	}
	output, err := t.rewrite(ctx, inputs, proceed)
	if unread, ok := errors.AsType[*layout.InputError](err); ok {
		i := slices.IndexFunc(blocks, func(b catalogue.Block) bool { return b.ID == unread.Block })
		layout.NoteFailure(c.Rechecks, &blocks[i], err)
		return fmt.Errorf("block %s: %w", unread.Block, err)
	}
	if err != nil {
		return err
	}
	return t.retireAll(ctx, blocks, output, func(i int) bool {
		found, err := inputs[i].Filter.Search(ctx, inputs[i].Dir, true)
		return err != nil || found.Erasable
	})
}

// MarkSuperseded finishes an interrupted or duplicate compaction. The replacement must be the result of
// Catalogue.ReplacementOf for each of the blocks.
func (c *Compactor) MarkSuperseded(ctx context.Context, of Erasure, blocks []catalogue.Block, replacement *catalogue.Block) error {
	t, err := c.forTenant(of)
	if err != nil {
		return err
	}
	// The listing may have caught a compaction just before its marks.
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(b catalogue.Block) bool {
		return errors.Is(t.checkUnmarked(ctx, b.ID, layout.DeletionMark), layout.ErrRelist)
	})
	if len(blocks) == 0 {
		return layout.ErrRelist
	}
	if err := t.verifyReplacement(ctx, replacement); err != nil {
		return fmt.Errorf("block %s: %w", blocks[0].ID, err)
	}
	if err := t.confirm(ctx); err != nil {
		return err
	}
	return t.retireAll(ctx, blocks, replacement, func(int) bool { return true })
}

// retireAll marks blocks. mayHaveErased reports whether the replacement may lack deleted series of the block at an index.
func (t *tenantRewriter) retireAll(ctx context.Context, blocks []catalogue.Block, replacement *catalogue.Block, mayHaveErased func(int) bool) error {
	for i, b := range blocks {
		reason := catalogue.Merged
		if replacement == nil || (t.of.Deletions.MayRemainIn(&b) && mayHaveErased(i)) {
			reason = catalogue.Erased
		}
		if _, err := t.retire(ctx, &b, replacement, reason); err != nil {
			return fmt.Errorf("mark block %s: %w", b.ID, err)
		}
	}
	return nil
}

// ProbeDeletion returns an error if the credentials may delete only under muster/, or nothing. It deletes an object that
// does not exist, because a test object would then stay.
func (c *Compactor) ProbeDeletion(ctx context.Context) error {
	return layout.DeleteObject(ctx, c.Bucket, "muster-probe-"+rand.Text())
}
