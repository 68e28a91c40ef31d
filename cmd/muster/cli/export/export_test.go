package export

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// alignedMs begins a window of each block width.
	alignedMs = 1400 * 14 * state.Day
	scrapeMs  = hour / 6
)

// oneSeries is a node without stamps whose only series has a sample every scrapeMs in some inclusive time ranges.
type oneSeries [][2]int64

func (s oneSeries) between(mint, maxt int64) (times []int64) {
	for _, r := range s {
		for at := r[0]; at <= r[1]; at += scrapeMs {
			if mint <= at && at <= maxt {
				times = append(times, at)
			}
		}
	}
	return times
}

func (s oneSeries) send(_ context.Context, path string, query url.Values, body []byte) (*http.Response, error) {
	out, err := s.series(query), error(nil)
	switch path {
	case "/api/v1/export/stamp":
		out = []byte(`{"data":{"tenant_label":"tenant_id"}}`)
	case "/api/v1/export/hidden":
		out = []byte(`{"data":[]}`)
	case "/api/v1/read":
		out, err = s.read(body)
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Muster-Complete": {"true"}}, Body: io.NopCloser(bytes.NewReader(out))}, err
}

func (s oneSeries) series(query url.Values) []byte {
	start, _ := strconv.ParseFloat(query.Get("start"), 64)
	end, _ := strconv.ParseFloat(query.Get("end"), 64)
	if len(s.between(int64(start*1000), int64(end*1000))) == 0 {
		return []byte(`{"data":[]}`)
	}
	return []byte(`{"data":[{"__name__":"up"}]}`)
}

func (s oneSeries) read(body []byte) ([]byte, error) {
	var request prompb.ReadRequest
	raw, err := snappy.Decode(nil, body)
	if err == nil {
		err = request.Unmarshal(raw)
	}
	if err != nil {
		return nil, err
	}
	times := s.between(request.Queries[0].StartTimestampMs, request.Queries[0].EndTimestampMs)
	if len(times) == 0 {
		return nil, nil
	}
	chunk := chunkenc.NewXORChunk()
	app, _ := chunk.Appender()
	for _, at := range times {
		app.Append(0, at, 1)
	}
	frame, err := (&prompb.ChunkedReadResponse{ChunkedSeries: []*prompb.ChunkedSeries{{
		Labels: []prompb.Label{{Name: "__name__", Value: "up"}},
		Chunks: []prompb.Chunk{{MinTimeMs: times[0], MaxTimeMs: times[len(times)-1], Type: prompb.Chunk_XOR, Data: chunk.Bytes()}},
	}}}).Marshal()
	return append(binary.BigEndian.AppendUint32(binary.AppendUvarint(nil, uint64(len(frame))), blockdir.Checksum(frame)), frame...), err
}

func (s oneSeries) exportTo(t *testing.T, dir string, start, end, now int64) Result {
	t.Helper()
	got, err := Run(t.Context(), Options{
		Client: &remote.Client{Send: s.send}, Dir: dir, Identity: "tenant a", Selectors: [][]*labels.Matcher{nil},
		StartMs: start, EndMs: end, NowMs: now, Notef: func(string, ...any) {},
	})
	require.NoError(t, err)
	return got
}

// copiesIn counts the blocks in a directory that have a sample of each time.
func copiesIn(t *testing.T, dir string) map[int64]int {
	t.Helper()
	metas, err := filepath.Glob(filepath.Join(dir, "*", "meta.json"))
	require.NoError(t, err)
	copies := map[int64]int{}
	for _, meta := range metas {
		block, err := blockdir.Open(filepath.Dir(meta))
		require.NoError(t, err)
		for all := block.AllSeries(t.Context()); all.Next(); {
			for chunks := all.At().Iterator(nil); chunks.Next(); {
				for it := chunks.At().Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
					copies[it.AtT()]++
				}
			}
		}
		require.NoError(t, block.Close())
	}
	return copies
}

func requireAllSamples(t *testing.T, dir string, want []int64) {
	t.Helper()
	copies := copiesIn(t, dir)
	var lost []int64
	for _, at := range want {
		if copies[at] == 0 {
			lost = append(lost, at)
		}
	}
	if len(lost) > 0 {
		t.Fatalf("%d of %d samples are missing, from %s to %s", len(lost), len(want), remote.TimeText(lost[0]), remote.TimeText(lost[len(lost)-1]))
	}
}

func TestARepeatedExportKeepsTheSamplesThatHaveExpiredMeanwhile(t *testing.T) {
	const retention = 7 * state.Day
	dir := t.TempDir()
	for _, now := range []int64{alignedMs + 3*state.Day, alignedMs + 9*state.Day} {
		oneSeries{{now - retention, now}}.exportTo(t, dir, 0, now+state.Day, now)
	}
	requireAllSamples(t, dir, oneSeries{{alignedMs - 4*state.Day, alignedMs + 9*state.Day}}.between(0, alignedMs*2))
}

// The flag is --start now-2d, and the command runs daily.
func TestARepeatedExportWithARelativeStartKeepsTheEarlierSamples(t *testing.T) {
	dir := t.TempDir()
	first, last := alignedMs+state.Day+state.Day/2, alignedMs+4*state.Day+state.Day/2
	for now := first; now <= last; now += state.Day {
		oneSeries{{alignedMs - 10*state.Day, now}}.exportTo(t, dir, now-2*state.Day, now+366*state.Day, now)
	}
	requireAllSamples(t, dir, oneSeries{{first - 2*state.Day, last}}.between(0, last))
}

// The flag is --end now-1d.
func TestARepeatedExportWithARelativeEndHasEachSampleOnce(t *testing.T) {
	for name, node := range map[string]oneSeries{
		"a steady series":     {{alignedMs - 4*state.Day, alignedMs + 9*state.Day}},
		"a series with a gap": {{alignedMs - 4*state.Day, alignedMs - hour}, {alignedMs + 2*state.Day - scrapeMs, alignedMs + 9*state.Day}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, end := t.TempDir(), alignedMs+2*state.Day+hour/2
			node.exportTo(t, dir, 0, end, end+state.Day)
			end += state.Day
			got := node.exportTo(t, dir, 0, end, end+state.Day)
			want := node.between(0, end)
			requireAllSamples(t, dir, want)
			stored := 0
			for _, n := range copiesIn(t, dir) {
				stored += n
			}
			const counts = "%d samples in the blocks, %d reported"
			require.Equal(t, fmt.Sprintf(counts, len(want), len(want)), fmt.Sprintf(counts, stored, got.Samples))
		})
	}
}
