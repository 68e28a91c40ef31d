package export

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A source passes its sorted series to a function. It can be called repeatedly.
type source func(use func(storage.ChunkSeriesSet) error) error

func (x *exporter) blockDir(id ulid.ULID) string { return filepath.Join(x.Dir, id.String()) }

// spooled is the source of the samples that were read last.
func (x *exporter) spooled(use func(storage.ChunkSeriesSet) error) error {
	return use(remote.Merge(x.spool.Series(0)))
}

// blockSource returns the source of a block in a directory. The zero ID has no series.
func blockSource(ctx context.Context, dir string, id ulid.ULID) source {
	return func(use func(storage.ChunkSeriesSet) error) error {
		if id.IsZero() {
			return use(storage.EmptyChunkSeriesSet())
		}
		block, err := blockdir.OpenStream(ctx, dir, id)
		if err != nil {
			return err
		}
		defer block.Close()
		return use(block)
	}
}

func (x *exporter) block(ctx context.Context, id ulid.ULID) source {
	return blockSource(ctx, x.blockDir(id), id)
}

// over returns the union of two sources. Where both have a timestamp, the value of s wins.
func (s source) over(below source) source {
	return func(use func(storage.ChunkSeriesSet) error) error {
		return s(func(top storage.ChunkSeriesSet) error {
			return below(func(rest storage.ChunkSeriesSet) error { return use(overlay{newPairs(top, rest)}) })
		})
	}
}

// add compares two sources.
func (d *difference) add(ctx context.Context, want, have source) error {
	return want(func(wanted storage.ChunkSeriesSet) error {
		return have(func(found storage.ChunkSeriesSet) error { return d.addSets(ctx, wanted, found) })
	})
}

func (s source) contents(maxt int64) (c contents, err error) {
	err = s(func(set storage.ChunkSeriesSet) error {
		c, err = contentsOf(set, maxt)
		return err
	})
	return c, err
}

// addSpool gives a part a new block, unless its block has all samples of the spool. It reports whether it did.
func (x *exporter) addSpool(ctx context.Context, p *part) (bool, error) {
	if x.spool.Bytes() == 0 {
		return false, nil
	}
	if !p.Block.IsZero() {
		var d difference
		if err := d.add(ctx, x.spooled, x.block(ctx, p.Block)); err != nil || d.isEmpty() {
			return false, err
		}
	}
	return true, x.writeBlock(ctx, p, x.spooled, x.block(ctx, p.Block))
}

// writeBlock gives a part a new block with the samples of two sources, of which the first wins. The block gets its name
// after it has been compared with both.
func (x *exporter) writeBlock(ctx context.Context, p *part, top, below source) error {
	const bytesPerSample = 10 // enough for floats; larger chunks only need further files
	id := ulid.Make()
	if err := x.progress.begin(id); err != nil {
		return err
	}
	unfinished := x.blockDir(id) + unfinishedSuffix
	defer os.RemoveAll(unfinished)
	var lastMs int64
	err := top.over(below)(func(all storage.ChunkSeriesSet) error {
		meta, err := blockdir.WriteSeries(ctx, unfinished, id, all, x.spool.Bytes()+bytesPerSample*int64(p.Samples))
		lastMs = meta.MaxTime - 1
		return err
	})
	if err != nil {
		return err
	}
	written := blockSource(ctx, unfinished, id)
	if err := checkWritten(ctx, written, top, below); err != nil {
		return err
	}
	if p.contents, err = written.contents(lastMs); err != nil {
		return err
	}
	if err := os.Rename(unfinished, x.blockDir(id)); err != nil {
		return err
	}
	p.Block = id
	p.LastMs = &lastMs
	return durable.Sync(x.Dir)
}

// checkWritten returns an error unless a block has all samples of top, and all timestamps of below.
func checkWritten(ctx context.Context, written, top, below source) error {
	var ofTop, ofBelow difference
	if err := ofTop.add(ctx, top, written); err != nil {
		return err
	}
	if !ofTop.isEmpty() {
		return fmt.Errorf("the new block does not have the sample %s", ofTop.example)
	}
	if err := ofBelow.add(ctx, below, written); err != nil {
		return err
	}
	if ofBelow.missing > 0 {
		return fmt.Errorf("the new block lacks %d samples of the former block", ofBelow.missing)
	}
	return nil
}
