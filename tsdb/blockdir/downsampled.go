package blockdir

import (
	"path/filepath"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// encAggregate is the encoding of the chunks in Thanos' downsampled blocks (downsample.ChunkEncAggr).
const encAggregate chunkenc.Encoding = 0xff

// checksumPool accepts downsampled chunks, which it returns in a form that cannot be decoded.
type checksumPool struct{ chunkenc.Pool }

func (p checksumPool) Get(e chunkenc.Encoding, data []byte) (chunkenc.Chunk, error) {
	if e == encAggregate {
		e = chunkenc.EncXOR
	}
	return p.Pool.Get(e, data)
}

// chunksToCheck returns a reader that verifies each chunk's checksum. Unless the caller decodes the chunks, the block
// may be downsampled.
func (r *Reader) chunksToCheck(decodes bool) (promtsdb.ChunkReader, error) {
	if _, isPlain := r.Files.(*promtsdb.Block); decodes || !isPlain {
		return r.Chunks()
	}
	return chunks.NewDirReader(filepath.Join(r.Dir(), ChunksName), checksumPool{chunkenc.NewPool()})
}
