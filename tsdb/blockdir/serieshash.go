package blockdir

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// A SeriesHash identifies the labels and chunks of a block's series.
type SeriesHash struct {
	sum    uint64
	buffer []byte
}

// Add adds the next series.
func (h *SeriesHash) Add(ls labels.Labels, metas []chunks.Meta) {
	h.buffer = ls.Bytes(h.buffer)
	for _, m := range metas {
		h.buffer = binary.LittleEndian.AppendUint64(h.buffer, h.sum)
		h.buffer = binary.AppendVarint(h.buffer, m.MinTime)
		h.buffer = binary.AppendVarint(h.buffer, m.MaxTime)
		h.buffer = append(h.buffer, byte(m.Chunk.Encoding()))
		h.buffer = append(h.buffer, m.Chunk.Bytes()...)
		h.sum = xxhash.Sum64(h.buffer)
		h.buffer = h.buffer[:0]
	}
}

// Verify is like Check, and also fails unless the block has exactly the added series.
func (h *SeriesHash) Verify(ctx context.Context, dir string, id ulid.ULID) error {
	var read SeriesHash
	if _, err := CheckEach(ctx, dir, id, read.Add); err != nil {
		return fmt.Errorf("verify the output: %w", err)
	}
	if read.sum != h.sum {
		return errors.New("the output has other series or chunks than its source")
	}
	return nil
}
