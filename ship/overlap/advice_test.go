package overlap

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
)

// risingTenant has the series m, without other labels.
type risingTenant struct{ Tenant }

func (risingTenant) Metrics(context.Context, int64, int64) ([]string, error) {
	return []string{"m"}, nil
}

func (risingTenant) RemoteRead(context.Context, []byte) ([]byte, error) {
	response := prompb.ChunkedReadResponse{ChunkedSeries: []*prompb.ChunkedSeries{{
		Labels: []prompb.Label{{Name: "__name__", Value: "m"}},
		Chunks: []prompb.Chunk{{MaxTimeMs: rising.MaxTime, Type: prompb.Chunk_XOR, Data: rising.Chunk.Bytes()}},
	}}}
	data, err := response.Marshal()
	frame := binary.AppendUvarint(nil, uint64(len(data)))
	frame = binary.BigEndian.AppendUint32(frame, crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))
	return append(frame, data...), err
}

func TestAdviceAddsNoClusterLabelThatTheTenantLacks(t *testing.T) {
	ha := HA{ReplicaLabel: "replica", ClusterLabels: []string{"cluster"}}
	later := block("", "", scrapes(1820, 60, 30, 1))
	c := Check{TenantID: "t", Tenant: risingTenant{}, HA: ha}
	require.NoError(t, c.Add(t.Context(), &find(t, t.TempDir(), "", later)[0]))
	r := c.Report()
	require.Len(t, r.Findings, 1)
	require.Contains(t, r.Findings[0].Advice, "--start 1970-01-01T00:59:00.001Z")

	r = check(t, ha, find(t, t.TempDir(), "", block("", "", rising), later))
	require.Len(t, r.Findings, 1)
	require.Contains(t, r.Findings[0].Advice, "--label cluster=NAME", "both blocks get the label")
}

func TestAdviceAllowsALabelThatKeepsDifferentSeriesApart(t *testing.T) {
	for want, b := range map[string]testBlock{
		"import with --label source=": block("source=b", "", rising),
		"their samples differ, so ignore this if they measure different things; otherwise import with --label source=": block("source=b", "", ten),
	} {
		r := check(t, HA{}, find(t, t.TempDir(), "", block("", "", rising), b))
		require.Len(t, r.Findings, 1)
		require.Equal(t, want, r.Findings[0].Advice)
	}
}
