package concat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Unpack writes a plain copy of a block below parent, named by its ID. If that exists, Unpack compares it with the block,
// and reports false.
func Unpack(ctx context.Context, b blockdir.Block, parent string) (isNew bool, _ error) {
	to := filepath.Join(parent, b.ULID.String())
	if _, err := os.Stat(to); !errors.Is(err, fs.ErrNotExist) {
		return false, compare(ctx, b, to)
	}
	if b.Stats.NumTombstones > 0 {
		return false, fmt.Errorf("the block has tombstones, and is already plain: copy it to %s", to)
	}
	if _, err := blockdir.Check(ctx, b.Dir, b.ULID); err != nil {
		return false, err
	}
	in := Input{Block: b}
	unfinished := to + ".tmp-for-creation" // Prometheus removes such directories
	if err := os.RemoveAll(unfinished); err != nil {
		return false, err
	}
	defer os.RemoveAll(unfinished)
	const segmentBytes = chunks.DefaultChunkSegmentSize / 16
	if _, err := in.Rewrite(ctx, Output{Dir: unfinished, SegmentBytes: segmentBytes, Proceed: func() error { return nil }}); err != nil {
		return false, err
	}
	if err := os.Rename(unfinished, to); err != nil {
		return false, err
	}
	return true, durable.Sync(parent)
}

// compare fails unless the directory has a plain block with the same series and chunks.
func compare(ctx context.Context, b blockdir.Block, dir string) error {
	var original blockdir.SeriesHash
	if _, err := blockdir.CheckEach(ctx, b.Dir, b.ULID, original.Add); err != nil {
		return err
	}
	err := cmp.Or(blockdir.RequirePlain(dir), original.Verify(ctx, dir, b.ULID))
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s is no plain copy (%w): remove it and repeat the command", dir, err)
	}
	return err
}
