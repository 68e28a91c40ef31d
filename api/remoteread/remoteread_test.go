package remoteread

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

func TestInvalidRequestsAreRefused(t *testing.T) {
	matchers := []*prompb.LabelMatcher{{Name: "a", Value: "b"}}
	valid := []*prompb.Query{{Matchers: matchers}}
	encode := func(queries []*prompb.Query, accepted ...prompb.ReadRequest_ResponseType) []byte {
		raw, err := (&prompb.ReadRequest{Queries: queries, AcceptedResponseTypes: accepted}).Marshal()
		require.NoError(t, err)
		return snappy.Encode(nil, raw)
	}
	decode := func(body []byte, encoding string) (*Request, error) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", bytes.NewReader(body))
		r.Header.Set("Content-Encoding", encoding)
		return Decode(r, nil)
	}
	for _, c := range []struct {
		body []byte
		want string
	}{
		{nil, "Snappy's block format"},
		{[]byte("query=up"), "Snappy's block format"},
		{snappy.Encode(nil, []byte("query=up")), "prometheus.ReadRequest"},
		{binary.AppendUvarint(nil, 1<<31), "larger than 1 MiB"},
		{make([]byte, maxRequestBytes+1), "larger than 1 MiB"},
		{encode(nil), "has 0 queries"},
		{encode(slices.Repeat(valid, maxQueries+1)), "has 1001 queries"},
		{encode(valid, 7), "no accepted response type"},
		{encode([]*prompb.Query{valid[0], {}}), "query 2: no matchers"},
		{encode([]*prompb.Query{{StartTimestampMs: 2, EndTimestampMs: 1, Matchers: matchers}}), "is before start_timestamp_ms"},
		{encode([]*prompb.Query{{Matchers: []*prompb.LabelMatcher{{Type: 9}}}}), "unknown type 9"},
	} {
		_, err := decode(c.body, "snappy")
		require.ErrorContains(t, err, c.want)
	}
	_, err := decode(encode(valid), "gzip")
	require.ErrorIs(t, err, ErrEncoding)

	for streamed, accepted := range map[bool][][]prompb.ReadRequest_ResponseType{false: {nil, {0, 1}}, true: {{1, 0}, {7, 1}}} {
		for _, types := range accepted {
			req, err := decode(encode(valid, types...), "")
			require.NoError(t, err)
			require.Equal(t, streamed, req.Streamed, "%v", types)
		}
	}
}

// oneSeries is a set with a single series, whose n samples have the values -0, -1, -2 and so on.
type oneSeries struct {
	storage.SeriesSet
	n    int
	read bool
}

func seriesOf(n int) *oneSeries { return &oneSeries{SeriesSet: storage.EmptySeriesSet(), n: n} }

func (s *oneSeries) Next() bool { s.read = !s.read; return s.read }

func (s *oneSeries) At() storage.Series {
	chunk := chunkenc.NewXORChunk()
	app, _ := chunk.Appender()
	for i := range s.n {
		app.Append(0, int64(i-5), -float64(i))
	}
	return &storage.SeriesEntry{Lset: labels.FromStrings("n", fmt.Sprint(s.n)), SampleIteratorFn: chunk.Iterator}
}

// lengths are the numbers of samples in the queries of one request. The largest needs several pages.
var lengths = []int{3, 0, batchSamples, 30_000, 1}

// respond returns the body of a response with one query for each element of lengths.
func respond(t *testing.T, r *Response) []byte {
	for _, n := range lengths {
		require.NoError(t, r.Add(t.Context(), Query{}, seriesOf(n)))
	}
	w := httptest.NewRecorder()
	require.NoError(t, r.Send(t.Context(), w))
	require.Equal(t, strconv.Itoa(w.Body.Len()), w.Header().Get("Content-Length"))
	return w.Body.Bytes()
}

func requireSamples(t *testing.T, got [][]prompb.Sample) {
	require.Len(t, got, len(lengths))
	for query, samples := range got {
		require.Len(t, samples, lengths[query])
		for i, s := range samples {
			require.Equal(t, int64(i-5), s.Timestamp)
			require.Equal(t, math.Float64bits(-float64(i)), math.Float64bits(s.Value))
		}
	}
}

func TestSamplesOfSeveralQueriesAreOneSnappyBlock(t *testing.T) {
	raw, err := snappy.Decode(nil, respond(t, NewResponse(&Request{}, math.MaxInt64, nil)))
	require.NoError(t, err)
	var resp prompb.ReadResponse
	require.NoError(t, resp.Unmarshal(raw))
	got := make([][]prompb.Sample, len(resp.Results))
	for i, result := range resp.Results {
		require.Len(t, result.Timeseries, min(lengths[i], 1))
		for _, s := range result.Timeseries {
			got[i] = s.Samples
		}
	}
	requireSamples(t, got)
}

func TestOnlyAHugeSeriesIsSplitIntoFrames(t *testing.T) {
	for frameBytes, split := range map[int]bool{maxFrameBytes: false, 10_000: true} {
		r := NewResponse(&Request{Streamed: true}, math.MaxInt64, nil)
		r.frameBytes = frameBytes
		got, frames := make([][]prompb.Sample, len(lengths)), 0
		for body := respond(t, r); len(body) > 0; frames++ {
			size, n := binary.Uvarint(body)
			require.Less(t, int(size), frameBytes+2000)
			sum, data := binary.BigEndian.Uint32(body[n:]), body[n+4:][:size]
			body = body[n+4+int(size):]
			require.Equal(t, crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)), sum)
			var frame prompb.ChunkedReadResponse
			require.NoError(t, frame.Unmarshal(data))
			require.Len(t, frame.ChunkedSeries, 1)
			require.Equal(t, []prompb.Label{{Name: "n", Value: fmt.Sprint(lengths[frame.QueryIndex])}}, frame.ChunkedSeries[0].Labels)
			for _, c := range frame.ChunkedSeries[0].Chunks {
				require.Equal(t, prompb.Chunk_XOR, c.Type)
				chunk, err := chunkenc.FromData(chunkenc.EncXOR, c.Data)
				require.NoError(t, err)
				require.Equal(t, int64(chunk.NumSamples()), c.MaxTimeMs-c.MinTimeMs+1)
				for it := chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
					at, v := it.At()
					got[frame.QueryIndex] = append(got[frame.QueryIndex], prompb.Sample{Timestamp: at, Value: v})
				}
			}
		}
		requireSamples(t, got)
		require.Equal(t, split, frames > 4, "%d frames", frames)
	}
}

// cutSeries is a set whose series has a truncated chunk.
type cutSeries struct{ *oneSeries }

func (cutSeries) At() storage.Series {
	chunk, _ := chunkenc.FromData(chunkenc.EncXOR, []byte{0, 9, 2, 0, 0, 0, 0, 0, 0, 0, 0})
	return &storage.SeriesEntry{SampleIteratorFn: chunk.Iterator}
}

func TestAFailureAfterTheFirstSampleIsReported(t *testing.T) {
	broken := errors.New("broken")
	for _, req := range []*Request{{}, {Streamed: true}} {
		set := &oneSeries{SeriesSet: storage.ErrSeriesSet(broken), n: 3}
		require.ErrorIs(t, NewResponse(req, 100, nil).Add(t.Context(), Query{}, set), broken)
		require.Error(t, NewResponse(req, 100, nil).Add(t.Context(), Query{}, cutSeries{seriesOf(0)}))
	}
}
