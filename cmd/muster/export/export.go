// Package export writes a tenant's samples to a directory of Prometheus blocks.
//
// A block gets its name only when it is complete, and a file in the directory records the finished times. After a crash,
// the next run removes the unfinished block and continues. A block is only ever replaced by one that it was merged into,
// because the cluster may no longer have its samples.
package export

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const hour = state.Day / 24

// widths are the lengths of aligned time ranges in milliseconds. Blocks have one of the first blockLevels, which are
// those of compacted blocks. The others only narrow down the times that have samples.
var widths = []int64{2 * hour, 8 * hour, 2 * state.Day, 14 * state.Day, 8 * 14 * state.Day, 64 * 14 * state.Day, 512 * 14 * state.Day}

const (
	blockLevels = 4
	// blockSamples is the size up to which blocks become longer. An interrupted export repeats one block.
	blockSamples = 50_000_000
)

// Options describes an export. All fields but SkipIncomplete are required.
type Options struct {
	Client *remote.Client
	Dir    string
	// Identity is the tenant and the flags as the user typed them. A directory has the export of only one identity.
	Identity  string
	Selectors [][]*labels.Matcher
	// StartMs and EndMs are inclusive. A repeated export keeps its earliest start.
	StartMs, EndMs, NowMs int64
	// SkipIncomplete lists the incomplete times instead of failing.
	SkipIncomplete bool
	// Notef reports progress.
	Notef func(format string, args ...any)
}

// Result describes the directory after an export.
type Result struct {
	Blocks  int    `json:"blocks"`
	Samples uint64 `json:"samples"`
	// EarlierBlocks is the number of blocks that an earlier run has written.
	EarlierBlocks int       `json:"earlier_blocks"`
	Skipped       []Skipped `json:"skipped"`
}

type exporter struct {
	Options
	progress *progress
	readers  []*remote.Reader
	spool    *remote.Spool
	level    int       // index of the next block's width
	skipped  []Skipped // in the current block
}

// Run exports the samples, or continues the export in the directory.
func Run(ctx context.Context, o Options) (Result, error) {
	p, err := openProgress(o)
	if err != nil {
		return Result{}, err
	}
	defer p.close()
	x := exporter{Options: o, progress: p}
	earlier := p.result().Blocks
	if earlier > 0 {
		o.Notef("continuing after %d blocks of an earlier run\n", earlier)
	}
	if x.spool, err = remote.NewSpool(o.Dir); err != nil {
		return Result{}, err
	}
	defer x.spool.Close()
	for _, selector := range o.Selectors {
		r := o.Client.NewReader(selector)
		if o.SkipIncomplete {
			r.Skip = func(e *remote.IncompleteError) { x.skipped = append(x.skipped, skippedOf(e)) }
		}
		x.readers = append(x.readers, r)
	}
	if err := x.exportAll(ctx); err != nil {
		return Result{}, err
	}
	out := p.result()
	out.EarlierBlocks = earlier
	return out, nil
}

// exportAll exports the times between the parts of earlier runs, and reads their open times again.
func (x *exporter) exportAll(ctx context.Context) error {
	next := x.progress.StartMs
	for _, p := range slices.Clone(x.progress.Parts) {
		if err := x.walk(ctx, len(widths)-1, next, min(p.StartMs-1, x.EndMs)); err != nil {
			return err
		}
		if err := x.exportPart(ctx, p); err != nil {
			return err
		}
		next = p.EndMs + 1
	}
	return x.walk(ctx, len(widths)-1, next, x.EndMs)
}

// walk exports an inclusive time range in the windows of a level.
func (x *exporter) walk(ctx context.Context, level int, mint, maxt int64) error {
	for start := state.RoundDown(mint, widths[level]); max(start, mint) <= maxt; start += widths[level] {
		if err := x.exportWindow(ctx, level, max(start, mint), min(start+widths[level]-1, maxt)); err != nil {
			return err
		}
	}
	return nil
}

func (x *exporter) exportWindow(ctx context.Context, level int, mint, maxt int64) error {
	if level <= x.level {
		return x.exportPart(ctx, part{StartMs: mint, EndMs: maxt, OpenMs: mint})
	}
	var incomplete *remote.IncompleteError
	for _, selector := range x.Selectors {
		found, err := x.Client.MayHaveSeries(ctx, selector, mint, maxt)
		if found {
			return x.walk(ctx, level-1, mint, maxt)
		}
		if err != nil && (!errors.As(err, &incomplete) || !x.SkipIncomplete) {
			return err
		}
	}
	if incomplete != nil {
		return x.progress.put(part{StartMs: mint, EndMs: maxt, OpenMs: mint, Skipped: []Skipped{skippedOf(incomplete)}})
	}
	return nil
}

// exportPart adds the samples of a part's open times to its block. It records no part that has neither samples nor skipped times.
func (x *exporter) exportPart(ctx context.Context, p part) error {
	if p.OpenMs > p.EndMs {
		return nil
	}
	x.spool.Reset(0)
	x.skipped = nil
	for _, r := range x.readers {
		if err := r.Read(ctx, x.spool, p.OpenMs, p.EndMs); err != nil {
			return err
		}
	}
	p.Skipped = joinSkipped(x.skipped)
	open := min(p.EndMs+1, x.NowMs-lateMs)
	if len(p.Skipped) > 0 {
		open = min(open, p.Skipped[0].Start.UnixMilli())
	}
	p.OpenMs = max(p.OpenMs, open)
	if x.spool.Bytes() > 0 {
		if err := x.writeBlock(ctx, &p); err != nil {
			return fmt.Errorf("write the block from %s: %w", remote.TimeText(p.StartMs), err)
		}
		x.adjustLevel(p)
	}
	if p.Block.IsZero() && len(p.Skipped) == 0 {
		return nil
	}
	return x.progress.put(p)
}

// writeBlock gives a part a new block with the samples of the spool and of its former block.
func (x *exporter) writeBlock(ctx context.Context, done *part) error {
	sets, bytes := x.spool.Series(0), x.spool.Bytes()
	if !done.Block.IsZero() {
		former, err := blockdir.Open(filepath.Join(x.Dir, done.Block.String()))
		if err != nil {
			return err
		}
		defer former.Close()
		sets = append(sets, former.AllSeries(ctx))
		bytes += former.Block.Size()
	}
	done.Block = ulid.Make()
	if err := x.progress.begin(done.Block); err != nil {
		return err
	}
	dir := filepath.Join(x.Dir, done.Block.String())
	defer os.RemoveAll(dir + unfinishedSuffix)
	meta, err := blockdir.WriteSeries(ctx, dir+unfinishedSuffix, done.Block, remote.Merge(sets), bytes)
	if err != nil {
		return err
	}
	if err := os.Rename(dir+unfinishedSuffix, dir); err != nil {
		return err
	}
	done.Samples = meta.Stats.NumSamples
	x.Notef("exported %s to %s: %d series, %d samples\n", remote.TimeText(meta.MinTime), remote.TimeText(meta.MaxTime), meta.Stats.NumSeries, done.Samples)
	return durable.Sync(x.Dir)
}

// adjustLevel chooses the width of the next blocks from the samples in the last.
func (x *exporter) adjustLevel(last part) {
	x.level = min(x.level+1, blockLevels-1)
	for x.level > 0 && float64(last.Samples)*float64(widths[x.level])/float64(last.EndMs-last.StartMs+1) > blockSamples {
		x.level--
	}
}
