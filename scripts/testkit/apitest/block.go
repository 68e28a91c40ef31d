package apitest

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// Block is a block in the bucket of a Gateway.
type Block struct {
	ID          ulid.ULID
	Sources     []ulid.ULID // nil if the block was never compacted
	External    labels.Labels
	Downsampled bool
	Series      []BlockSeries
}

// BlockSeries is a series in a Block.
type BlockSeries struct {
	Labels labels.Labels
	Chunk  chunks.Meta
}

// span returns the block's inclusive time range.
func (b Block) span() (mint, maxt int64) {
	mint, maxt = b.Series[0].Chunk.MinTime, b.Series[0].Chunk.MaxTime
	for _, s := range b.Series {
		mint, maxt = min(mint, s.Chunk.MinTime), max(maxt, s.Chunk.MaxTime)
	}
	return mint, maxt
}

// UploadMeta writes the block's meta.json, which is all that the catalogue reads.
func (b Block) UploadMeta(t testing.TB, to objstore.Bucket) {
	t.Helper()
	type object = map[string]any
	mint, maxt := b.span()
	thanos := object{"labels": b.External, "source": "receive"}
	if b.Downsampled {
		thanos["downsample"] = object{"resolution": 300_000}
	}
	text, err := json.Marshal(object{"version": 1, "ulid": b.ID, "minTime": mint, "maxTime": maxt + 1, "compaction": object{"sources": b.Sources}, "thanos": thanos})
	require.NoError(t, err)
	require.NoError(t, to.Upload(t.Context(), b.ID.String()+"/meta.json", bytes.NewReader(text)))
}
