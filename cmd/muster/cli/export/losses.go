package export

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Loss describes a block that was removed from the directory or damaged, and whose samples the tenant has not supplied
// again. The end is exclusive.
type Loss struct {
	Block   ulid.ULID `json:"block"`
	Start   time.Time `json:"start"`
	End     time.Time `json:"end"`
	Samples uint64    `json:"samples"`
	// Missing is the least number of samples that the directory lacks. If it is 0, the tenant has other samples of that
	// time than it had, which may or may not include the block's.
	Missing uint64 `json:"missing_samples"`
}

// lostBlock is the record of a Loss.
type lostBlock struct {
	Block ulid.ULID `json:"block"`
	contents
	LastMs  int64  `json:"last_ms"`
	Missing uint64 `json:"missing"`
	// Reported is true if a run has reported the loss with a Missing of 0. Later runs cannot find out more.
	Reported bool `json:"reported,omitzero"`
	// Counted is true if a run has included the loss in Result.NewLosses.
	Counted bool `json:"counted,omitzero"`
}

func (l lostBlock) of(p *part) Loss {
	return Loss{l.Block, time.UnixMilli(p.StartMs).UTC(), time.UnixMilli(l.LastMs + 1).UTC(), l.Samples, l.Missing}
}

// checkBlock reads a whole block, and returns the time of its last sample. The error wraps fs.ErrNotExist if the block
// is missing, and blockdir.ErrDamaged if readers would not get the given number of samples.
func (x *exporter) checkBlock(ctx context.Context, id ulid.ULID, samples uint64) (lastMs int64, _ error) {
	if _, err := os.Stat(x.blockDir(id)); err != nil {
		return 0, err
	}
	if meta, err := blockdir.Read(x.blockDir(id), id); err != nil && meta.ULID == id { // no export writes another version
		return 0, fmt.Errorf("%w: %w", blockdir.ErrDamaged, err)
	}
	block, err := blockdir.OpenStream(ctx, x.blockDir(id), id)
	if err != nil {
		return 0, err
	}
	defer block.Close()
	var visible uint64
	for block.Next() {
		metas, _ := storage.ExpandChunks(block.At().Iterator(nil)) // the chunks are in memory
		for _, m := range metas {
			if block.MinTime <= m.MinTime && m.MaxTime < block.MaxTime {
				visible += uint64(m.Chunk.NumSamples())
			}
		}
	}
	switch {
	case block.Err() != nil:
		return 0, block.Err()
	case block.Stats.NumTombstones > 0:
		return 0, fmt.Errorf("%w: series were deleted from it", blockdir.ErrDamaged)
	case visible != samples:
		return 0, fmt.Errorf("%w: it has %d samples instead of %d", blockdir.ErrDamaged, visible, samples)
	}
	return block.MaxTime - 1, nil
}

func isLoss(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, blockdir.ErrDamaged)
}

// checkBlocks verifies the blocks of earlier runs. A missing or damaged block becomes a loss, and its time is read again.
func (x *exporter) checkBlocks(ctx context.Context) error {
	for i := range x.progress.Parts {
		p := x.progress.Parts[i]
		if !p.Block.IsZero() {
			lastMs, err := x.checkBlock(ctx, p.Block, p.Samples)
			if err == nil && p.Fingerprint == 0 {
				p.contents, err = x.block(ctx, p.Block).contents(lastMs)
			}
			switch {
			case err == nil:
				p.LastMs = &lastMs
			case isLoss(err):
				x.Notef("block %s is missing or damaged, so its time is read again\n", p.Block)
				p.loseBlock()
			default:
				return fmt.Errorf("check block %s: %w", p.Block, err)
			}
			x.progress.Parts[i] = p
		}
		if err := x.recoverLosses(ctx, p); err != nil {
			return err
		}
	}
	return x.progress.save()
}

func (p *part) loseBlock() {
	lost := lostBlock{Block: p.Block, contents: p.contents, LastMs: p.EndMs, Missing: p.Samples}
	if p.LastMs != nil {
		lost.LastMs = *p.LastMs
	}
	*p = part{StartMs: p.StartMs, EndMs: p.EndMs, OpenMs: p.OpenMs, Lost: append(p.Lost, lost)}
}

// recoverLosses moves a part's damaged blocks aside, and merges the lost blocks that were put
// back. After a crash, the next run repeats these steps.
func (x *exporter) recoverLosses(ctx context.Context, p part) error {
	for _, lost := range slices.Clone(p.Lost) {
		_, err := x.checkBlock(ctx, lost.Block, lost.Samples)
		switch {
		case err == nil:
			err = x.mergeReturned(ctx, &p, lost.Block)
		case errors.Is(err, blockdir.ErrDamaged):
			err = x.setAside(lost.Block, err)
		case errors.Is(err, fs.ErrNotExist):
			err = nil
		}
		if err != nil {
			return fmt.Errorf("recover block %s: %w", lost.Block, err)
		}
	}
	return nil
}

func (x *exporter) setAside(id ulid.ULID, damage error) error {
	folder, err := blockdir.DamagedFolder(filepath.Join(x.Dir, damagedName, id.String()))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(folder), 0o750); err != nil {
		return err
	}
	if err := os.Rename(x.blockDir(id), folder); err != nil {
		return err
	}
	x.Warn(fmt.Sprintf("block %s is damaged, and was moved to %s: %s", id, folder, blockdir.CauseOf(damage)))
	return nil
}

func (x *exporter) mergeReturned(ctx context.Context, p *part, id ulid.ULID) error {
	if err := x.writeBlock(ctx, p, x.block(ctx, p.Block), x.block(ctx, id)); err != nil {
		return err
	}
	if err := x.progress.put(*p); err != nil {
		return err
	}
	p.Lost = slices.DeleteFunc(slices.Clone(p.Lost), func(l lostBlock) bool { return l.Block == id })
	return x.progress.putWithout(*p, id)
}

// settleLosses compares a part's lost blocks with its current block, and forgets those whose samples it has.
func (x *exporter) settleLosses(ctx context.Context, p *part) error {
	var open []lostBlock
	for _, lost := range p.Lost {
		has, err := x.block(ctx, p.Block).contents(lost.LastMs)
		if err != nil {
			return err
		}
		if lost.Fingerprint == 0 {
			has.Fingerprint = 0
		}
		lost.Missing = lost.Samples - min(has.Samples, lost.Samples)
		if has != lost.contents {
			open = append(open, lost)
		}
	}
	p.Lost = open
	return nil
}

// reportLosses returns the losses to report, and warns of blocks that no export has written. A Prometheus that opens the
// directory may compact blocks into such a block, which is no loss.
func (x *exporter) reportLosses(ctx context.Context) []Loss {
	all := []Loss{}
	own := map[ulid.ULID]bool{}
	for _, p := range x.progress.Parts {
		own[p.Block] = true
		for i, lost := range p.Lost {
			if !lost.Reported {
				all = append(all, lost.of(&p))
			}
			p.Lost[i].Reported = lost.Missing == 0
		}
	}
	others, _ := blockdir.List(x.Dir, ulid.ParseStrict, func(id ulid.ULID) bool { return !own[id] }) // unreadable blocks excuse no loss
	if len(others) > 0 {
		x.Warn(fmt.Sprintf("%s has %s that no export has written, such as %s: Prometheus compacts the blocks of a directory that it opens. "+
			"Such a block may repeat samples, be their only copy, or exceed --max-block-duration; for an export without it, use a new directory",
			x.Dir, display.Plural(len(others), "block"), others[0].ULID))
	}
	for _, b := range others {
		isSource := func(l Loss) bool { return slices.Contains(b.Compaction.Sources, l.Block) }
		if !slices.ContainsFunc(all, isSource) {
			continue
		}
		if _, err := x.checkBlock(ctx, b.ULID, b.Stats.NumSamples); err == nil {
			all = slices.DeleteFunc(all, isSource)
		}
	}
	return all
}

// countNewLosses returns the number of the reported losses that no earlier run has counted, and marks them.
func (p *progress) countNewLosses(reported []Loss) (count int) {
	for _, one := range p.Parts {
		for i, lost := range one.Lost {
			if !lost.Counted && slices.ContainsFunc(reported, func(l Loss) bool { return l.Block == lost.Block }) {
				one.Lost[i].Counted = true
				count++
			}
		}
	}
	return count
}
