package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// MaxRewriteBytes limits the inputs of a rewrite on a node. The index then stays below its format's limit of 64 GiB.
const MaxRewriteBytes = 32 << 30

// ErrTooLarge indicates that a rewrite exceeds its RewriteLimits.
var ErrTooLarge = errors.New("too large for this node")

// RewriteLimits keeps erasures and compactions from taking the disk space and memory that writes need. The zero value
// allows everything.
type RewriteLimits struct {
	// SpareBytes returns the disk space that may still be used.
	SpareBytes func() int64
	// Reclaimer provides further disk space. It may be nil.
	Reclaimer Reclaimer
	HeapBytes int64
}

// Reclaimer frees disk space by dropping local blocks that the bucket has. tsdb.Space implements it.
type Reclaimer interface {
	// Reclaimable estimates the bytes that drops can free.
	Reclaimable() int64
	// Reclaim returns when the given number of bytes is spare, or when it gives up.
	Reclaim(ctx context.Context, bytes int64)
}

// Compactions are planned for a quarter of the spare and reclaimable space. Work that cannot be divided may use half.
// A drop does not change the sum, so repeated rewrites do not take ever more blocks.
const plannedDivisor, requiredDivisor = 4, 2

// availableBytes returns the spare space or, if that is more, a fraction of the spare and reclaimable space.
func (l RewriteLimits) availableBytes(divisor int64) int64 {
	spare := l.SpareBytes()
	if l.Reclaimer == nil {
		return spare
	}
	return max(spare, spare/divisor+l.Reclaimer.Reclaimable()/divisor)
}

// InputBytes returns the size of the largest rewrite, which also needs space for the output and temporary files. It
// requires SpareBytes.
func (l RewriteLimits) InputBytes() int64 {
	return min(MaxRewriteBytes, l.availableBytes(plannedDivisor)/3)
}

// EnsureSpace reclaims space if necessary, and returns ErrTooLarge unless the given number of bytes is then spare.
func (l RewriteLimits) EnsureSpace(ctx context.Context, bytes int64) error {
	if l.SpareBytes == nil || bytes <= l.SpareBytes() {
		return nil
	}
	if err := checkFits(bytes, l.availableBytes(requiredDivisor)); err != nil {
		return err
	}
	if l.Reclaimer != nil {
		l.Reclaimer.Reclaim(ctx, bytes)
	}
	return cmp.Or(ctx.Err(), checkFits(bytes, l.SpareBytes()))
}

func checkFits(bytes, spare int64) error {
	if bytes > spare {
		return spaceError{needed: bytes, spare: spare}
	}
	return nil
}

// spaceError is the ErrTooLarge of a rewrite that lacks disk space.
type spaceError struct{ needed, spare int64 }

func (e spaceError) Error() string {
	return fmt.Sprintf("%v: it needs %d MiB of disk space, and %d MiB are spare", ErrTooLarge, e.needed>>20+1, max(e.spare, 0)>>20)
}

func (spaceError) Unwrap() error { return ErrTooLarge }

// UsableBytes returns the disk space that a rewrite may use. It requires SpareBytes.
func (l RewriteLimits) UsableBytes() int64 { return l.availableBytes(requiredDivisor) }

// MissingBytes returns the disk space that a failed rewrite has lacked, or 0 if it has failed for another reason.
func MissingBytes(err error) int64 {
	e, _ := errors.AsType[spaceError](err)
	return e.needed - e.spare
}

// checkObject checks that there is space for an object, whose size meta.json may not list.
func (l RewriteLimits) checkObject(ctx context.Context, b objstore.Bucket, name string) error {
	if l.SpareBytes == nil {
		return nil
	}
	attrs, err := b.Attributes(ctx, name)
	if err != nil {
		return err
	}
	return l.EnsureSpace(ctx, attrs.Size)
}

// Admit returns ErrTooLarge unless the inputs can be merged. It downloads at most their indexes, and reclaims the
// rest of the space only after all checks.
func (l RewriteLimits) Admit(ctx context.Context, inputs []*Download) error {
	var size int64
	for _, in := range inputs {
		size += in.Bytes
	}
	if l.SpareBytes == nil {
		return l.checkHeap(ctx, inputs...)
	}
	if size > MaxRewriteBytes {
		return fmt.Errorf("%w: it has more than %d GiB", ErrTooLarge, MaxRewriteBytes>>30)
	}
	// missing returns the space for the inputs, the output and its temporary files, less the finished downloads.
	missing := func() int64 {
		bytes := 3 * size
		for _, in := range inputs {
			bytes -= in.fetchedBytes()
		}
		return bytes
	}
	if err := checkFits(missing(), l.availableBytes(requiredDivisor)); err != nil {
		return err
	}
	if err := l.checkHeap(ctx, inputs...); err != nil {
		return err
	}
	return l.EnsureSpace(ctx, missing())
}

func (l RewriteLimits) checkHeap(ctx context.Context, inputs ...*Download) error {
	if l.HeapBytes == 0 {
		return nil
	}
	heap, err := estimateHeap(ctx, inputs)
	if err == nil && heap > l.HeapBytes {
		return fmt.Errorf("%w: its labels need %d MiB of memory, and the budget allows %d MiB", ErrTooLarge, heap>>20+1, l.HeapBytes>>20)
	}
	return err
}

// estimateHeap returns the memory for merging the inputs. The index writer holds each distinct label string, and the
// postings of one label name.
func estimateHeap(ctx context.Context, inputs []*Download) (int64, error) {
	const bytesPerSeries, bytesPerSymbol = 32, 128
	var heap int64
	var symbols []index.StringIter
	for _, in := range inputs {
		if err := in.fetchIndex(ctx); err != nil {
			return 0, &InputError{in.ID, err}
		}
		ix, err := blockdir.OpenIndex(in.Dir)
		if err != nil {
			return 0, &InputError{in.ID, fmt.Errorf("%w: %w", ErrUnreadable, err)}
		}
		defer ix.Close()
		symbols = append(symbols, ix.Symbols())
		heap = max(heap, int64(in.Meta.Stats.NumSeries)*bytesPerSeries)
	}
	for len(symbols) > 1 {
		symbols = append(symbols[2:], promtsdb.NewMergedStringIter(symbols[0], symbols[1]))
	}
	for symbols[0].Next() {
		heap += int64(len(symbols[0].At())) + bytesPerSymbol
	}
	return heap, symbols[0].Err()
}
