package read

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// For any response that the custom decoder accepts, it must produce the same series as the
// generated protobuf code.
func FuzzDecoderReadsAsTheGeneratedCode(f *testing.F) {
	name := func(v string) []byte { return tsdb.LabelBytes(labels.FromStrings("a", v)) }
	whole, err := (&peerpb.SelectResponse{Provenance: &peerpb.Provenance{Revision: 7}, Series: []*peerpb.Series{
		{Labels: name("1"), Chunks: []*peerpb.Chunk{{MinTime: math.MinInt64, Encoding: 1, Data: []byte{0, 0}}}},
		{Labels: name("1"), Chunks: []*peerpb.Chunk{{MinTime: 1, MaxTime: math.MaxInt64, Encoding: 3, Data: []byte{0, 0, 0}}}},
		{Labels: name("2")},
	}}).MarshalVT()
	require.NoError(f, err)
	for n := range len(whole) + 1 {
		f.Add(whole[:n])
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		d, b := Decoder{}, Batch{Encoded: encoded}
		_, err := d.Decode(&b)
		var resp peerpb.SelectResponse
		if resp.UnmarshalVT(encoded) != nil {
			if len(encoded) < len(whole) && string(encoded) == string(whole[:len(encoded)]) {
				require.Error(t, err, "it was cut inside a field")
			}
			return
		}
		if err != nil {
			require.NotEqual(t, whole, encoded)
			return
		}
		want, got := map[string][]dedup.Chunk{}, map[string][]dedup.Chunk{}
		for _, s := range resp.GetSeries() {
			all := want[string(s.GetLabels())]
			for _, c := range s.GetChunks() {
				all = append(all, dedup.Chunk{MinTime: c.GetMinTime(), MaxTime: c.GetMaxTime(), Encoding: chunkenc.Encoding(c.GetEncoding()), Data: c.GetData()})
			}
			want[string(s.GetLabels())] = all
		}
		for _, s := range append(b.Series, d.Partial...) {
			got[string(tsdb.LabelBytes(s.Lset))] = append([]dedup.Chunk(nil), s.Chunks...)
		}
		require.Equal(t, want, got)
		require.Equal(t, resp.GetProvenance() != nil, d.Provenance != nil)
	})
}
