package diff

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// maxRulingBytes is the memory at which collected rulings should be written.
const maxRulingBytes = 8 << 20

// Rulings collects the results of Conflict.Rulings. A block has one value for a timestamp, so a tie
// needs several blocks.
type Rulings struct {
	blocks [][]ruledSeries
	bytes  int
}

type ruledSeries struct {
	labels labels.Labels
	chunks []chunks.Meta
}

// Add adds the rulings of one conflict, in the order of labels and time. It reports whether the
// blocks should be written before the next call.
func (r *Rulings) Add(ls labels.Labels, rulings []chunks.Meta) (full bool) {
	const chunkOverhead = 96
	for i, c := range rulings {
		if i == len(r.blocks) {
			r.blocks = append(r.blocks, nil)
		}
		if n := len(r.blocks[i]); n == 0 || !labels.Equal(r.blocks[i][n-1].labels, ls) {
			r.blocks[i], r.bytes = append(r.blocks[i], ruledSeries{labels: ls.Copy()}), r.bytes+int(ls.ByteSize())
		}
		last := &r.blocks[i][len(r.blocks[i])-1]
		last.chunks, r.bytes = append(last.chunks, c), r.bytes+chunkOverhead+len(c.Chunk.Bytes())
	}
	return r.bytes >= maxRulingBytes
}

// Empty reports whether all rulings have been written.
func (r *Rulings) Empty() bool { return len(r.blocks) == 0 }

// WriteBlock writes the next block to dir, like Missing.WriteBlock. The block ends at a multiple of
// windowMs, so that it does not expire before the block with the outvoted values.
func (r *Rulings) WriteBlock(ctx context.Context, dir string, windowMs int64) (meta promtsdb.BlockMeta, err error) {
	w, err := blockdir.NewWriter(dir, maxRulingBytes)
	if err != nil {
		return meta, err
	}
	defer w.Close()
	for _, s := range r.blocks[0] {
		if err := w.Add(s.labels, s.chunks); err != nil {
			return meta, err
		}
	}
	r.blocks, r.bytes = slices.Delete(r.blocks, 0, 1), 0
	meta, err = w.Finish(ctx)
	meta.MaxTime = (meta.MaxTime + windowMs - 1) / windowMs * windowMs
	blockdir.Rulings.Mark(&meta)
	return meta, err
}
