package blockdir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/packed"
)

// packedHint precedes the packed.Sizes of a block. Readers rely on the chunk file's header instead.
const packedHint = "muster-packed-1:"

// ErrPacked means that a block must be unpacked for other programs.
var ErrPacked = errors.New("the block is packed: convert it with `muster tenant unpack`")

// RequirePlain returns ErrPacked for a packed block in dir, and another error if it cannot tell.
func RequirePlain(dir string) error {
	isPacked, err := packed.IsPacked(filepath.Join(dir, ChunksName))
	if isPacked {
		return ErrPacked
	}
	return err
}

// IsPacked reports whether the block in dir is known to be packed.
func IsPacked(dir string) bool { return errors.Is(RequirePlain(dir), ErrPacked) }

func markPacked(meta *promtsdb.BlockMeta, sizes packed.Sizes) {
	meta.Compaction.Hints = append(meta.Compaction.Hints, fmt.Sprintf("%s%d,%d", packedHint, sizes.Plain, sizes.Unpacked))
}

// PackedSizes returns what the metadata of a packed block says about its chunks.
func PackedSizes(meta promtsdb.BlockMeta) (sizes packed.Sizes, isPacked bool) {
	for _, hint := range meta.Compaction.Hints {
		if numbers, ok := strings.CutPrefix(hint, packedHint); ok {
			_, err := fmt.Sscanf(numbers, "%d,%d", &sizes.Plain, &sizes.Unpacked)
			return sizes, err == nil
		}
	}
	return sizes, false
}

// Inherit gives the metadata from a Writer the time range and the hints of the block that it replaces.
func Inherit(written, old promtsdb.BlockMeta) promtsdb.BlockMeta {
	hints := slices.DeleteFunc(slices.Clone(old.Compaction.Hints), func(hint string) bool { return strings.HasPrefix(hint, packedHint) })
	written.Compaction.Hints = append(hints, written.Compaction.Hints...)
	written.MinTime, written.MaxTime = old.MinTime, old.MaxTime
	return written
}
