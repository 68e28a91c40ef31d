package listing

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// verification is the result of checking a replacement's checksums.
type verification struct {
	at  time.Time
	err error
}

// verificationLifetime is the time for which confirmed damage applies to further sweeps. Other results apply to one sweep.
const verificationLifetime = time.Hour

// mayReplace reports whether the block out may have the samples of the block in. Either may lack the replica label,
// which a Thanos Compactor can ignore.
func mayReplace(out, in *catalogue.Block) bool {
	return spans(out, in) && (mayComeFrom(out, in) || mayComeFrom(in, out))
}

// checkReplaced returns ErrBadReplacement if a block was marked in favor of another, but no intact block has its
// samples now.
func (p *sweepPass) checkReplaced(ctx context.Context, b *catalogue.Block, mark layout.DeletionMarkFile) error {
	if !mark.IsReplaced() || !p.IsWanted(b) {
		return nil
	}
	inner, err := catalogue.ReadMeta(ctx, p.bucket, b.ID, p.listed.Labels)
	switch {
	case errors.Is(err, catalogue.ErrNoMeta): // the deletion may have begun
		return layout.ConfirmAbsent(ctx, p.bucket, b.ID, layout.MetaName)
	case errors.Is(err, catalogue.ErrBadMeta):
		return fmt.Errorf("its replacement cannot be identified: %w: restore the file", err)
	case err != nil:
		return err
	}
	fault := fmt.Errorf("%w: its mark has the details %q, but no block has its sources", ErrBadReplacement, mark.Details)
	for _, other := range p.listed.Of(b.Tenant) {
		if other.Resolution != b.Resolution || !mayReplace(&other, b) || !other.Precedes(b) || p.listed.IsCopy(other.Author) {
			continue
		}
		if other.ID == b.Mark.Replacement && other.Mark.Reason == catalogue.Restored {
			return nil
		}
		intact, err := p.hasSamplesOf(ctx, other, inner)
		if errors.Is(err, layout.ErrIncomplete) || errors.Is(err, layout.ErrUnreadable) {
			fault = fmt.Errorf("%w: %s: %w", ErrBadReplacement, other.ID, err)
		} else if err != nil || intact {
			return err
		}
	}
	// Thanos may have deleted both blocks meanwhile, and an unmounted bucket has neither.
	if exists, err := p.bucket.Exists(ctx, b.ID.String()+"/"+layout.MetaName); err != nil || !exists {
		return cmp.Or(err, layout.ErrRelist)
	}
	return fault
}

// hasSamplesOf reports whether a block has the sources of another, and verifies it if so.
func (p *sweepPass) hasSamplesOf(ctx context.Context, b catalogue.Block, inner catalogue.Meta) (bool, error) {
	outer, err := layout.ReadMetaOrNone(ctx, p.bucket, b.ID, p.listed.Labels)
	if err != nil || !outer.Contains(inner) {
		return false, err
	}
	m, err := layout.ReadBack(ctx, p.bucket, b.ID.String())
	if err == nil {
		err = layout.VerifyFiles(ctx, p.bucket, m)
	}
	if err == nil && b.Resolution == 0 {
		err = p.verifyChecksums(ctx, b)
	}
	return true, err
}

// verifyChecksums downloads and checks a block. Without the disk space it returns ErrTooLarge, so the inputs stay.
func (p *sweepPass) verifyChecksums(ctx context.Context, b catalogue.Block) error {
	if err := p.verifying.Acquire(ctx); err != nil {
		return err
	}
	defer p.verifying.Release()
	last, known := p.verified[b.ID]
	if known {
		return last.err
	}
	dir := filepath.Join(cmp.Or(p.Dir, os.TempDir()), "verify-"+rand.Text())
	local := &layout.Download{Block: b, Bucket: p.bucket, Limits: p.Limits, Dir: dir}
	defer local.Remove()
	err := local.FetchAll(ctx)
	layout.NoteFailure(p.Rechecks, &b, err)
	if errors.Is(err, layout.ErrTooLarge) {
		return fmt.Errorf("verify its replacement %s: %w", b.ID, err)
	}
	if err == nil || errors.Is(err, layout.ErrUnreadable) {
		p.verified[b.ID] = verification{time.Now(), err}
	}
	return err
}

// ErrBadReplacement indicates that superseded blocks are kept, because they have the only good copy of their samples.
var ErrBadReplacement = errors.New("superseded by a damaged or missing block")
