package read

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// largeSeries is an endless response stream of 256 KiB series, a size that two hours of histograms
// can reach.
type largeSeries struct {
	grpc.ServerStreamingClient[peerpb.SelectResponse]
	sent int
}

func (s *largeSeries) RecvMsg(into any) (err error) {
	var resp peerpb.SelectResponse
	for range 4 {
		s.sent++
		resp.Series = append(resp.Series, &peerpb.Series{
			Labels: tsdb.LabelBytes(labels.FromStrings("a", fmt.Sprintf("%05d", s.sent))),
			Chunks: []*peerpb.Chunk{{Encoding: uint32(chunkenc.EncHistogram), Data: make([]byte, 256<<10)}},
		})
	}
	*into.(*EncodedResponse), err = resp.MarshalVT()
	return err
}

// Repair reads entire stores from several members at once, and no budget limits its memory, so
// series must be released once they have been read.
func TestRemoteSeriesThatWereReadAreNotKept(t *testing.T) {
	testkit.Long(t)
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := live()
	set := &RemoteSeries{stream: &largeSeries{}}
	for range 1000 {
		require.True(t, set.Next())
	}
	require.Less(t, (live()-before)>>20, int64(32), "MiB")
	require.NoError(t, set.Err())
}
