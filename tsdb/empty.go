package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// ErrNotEmpty is returned if a tenant keeps receiving samples while Empty flushes its head.
var ErrNotEmpty = errors.New("the tenant is still receiving samples")

// emptyRounds is the maximum number of compactions that Empty runs. Normally the first writes all
// samples and the second confirms that none are left.
const emptyRounds = 5

// Empty writes all of a tenant's samples to blocks, including out-of-order and future samples, and
// returns the tenant's blocks. The caller must stop appends first, or Empty returns ErrNotEmpty. A
// tenant without a directory has no blocks.
//
// After a crash, each block is either complete or absent, and uncompacted samples are still in the
// WAL or WBL. The next call may write out-of-order samples to a second block, which is harmless.
func (d *DB) Empty(ctx context.Context, key Key) ([]blockdir.Block, error) {
	if t, err := d.findAny(key); err == nil {
		if err := errors.Join(t.files.check(math.MaxInt), t.probeArchive()); err != nil {
			return nil, fmt.Errorf("flush %s to blocks: %w", key, err)
		}
	}
	last, err := BlocksIn(d.Path(key))
	for round := 0; err == nil && round < emptyRounds; round++ {
		if err := d.Cut(ctx, key); err != nil {
			return nil, err
		}
		var now []blockdir.Block
		now, err = BlocksIn(d.Path(key))
		// Look only for new blocks, because retention may have removed old blocks in the meantime.
		isNew := func(b blockdir.Block) bool {
			return !slices.ContainsFunc(last, func(old blockdir.Block) bool { return old.ULID == b.ULID })
		}
		if err == nil && !slices.ContainsFunc(now, isNew) {
			return now, nil
		}
		last = now
	}
	return nil, fmt.Errorf("flush %s to blocks: %w", key, cmp.Or(err, ErrNotEmpty))
}
