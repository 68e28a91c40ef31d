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

// ErrNotEmpty says that samples arrived while a tenant was emptied.
var ErrNotEmpty = errors.New("samples keep coming")

// emptyRounds is how often Empty cuts. The first cut writes everything, the second confirms
// it.
const emptyRounds = 5

// Empty writes all of a tenant's samples to blocks, also late ones and those of the future,
// and lists the blocks. The caller makes sure that nobody appends any more; otherwise the
// error is ErrNotEmpty. A key without a directory has no blocks.
//
// After a crash each block is complete or missing, and samples that were not cut are in the
// logs. The next call may write out-of-order samples to a second block, which does no harm.
func (d *DB) Empty(ctx context.Context, key Key) ([]blockdir.Block, error) {
	if t, err := d.findAny(key); err == nil {
		if err := errors.Join(t.files.check(math.MaxInt), t.probeArchive()); err != nil {
			return nil, fmt.Errorf("empty %s: %w", key, err)
		}
	}
	last, err := BlocksIn(d.Path(key))
	for round := 0; err == nil && round < emptyRounds; round++ {
		if err := d.Cut(ctx, key); err != nil {
			return nil, err
		}
		var now []blockdir.Block
		now, err = BlocksIn(d.Path(key))
		// Retention may have removed blocks meanwhile.
		isNew := func(b blockdir.Block) bool {
			return !slices.ContainsFunc(last, func(old blockdir.Block) bool { return old.ULID == b.ULID })
		}
		if err == nil && !slices.ContainsFunc(now, isNew) {
			return now, nil
		}
		last = now
	}
	return nil, fmt.Errorf("empty %s: %w", key, cmp.Or(err, ErrNotEmpty))
}
