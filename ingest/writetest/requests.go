// Package writetest provides test fixtures for package ingest and its subpackages: write requests,
// slot tables, a member's gRPC server, a clock and a logger. Only tests import it.
package writetest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/muster-metrics/muster/ingest/wire"
)

// Samples returns a request of n series with one sample each.
func Samples(n int, at int64, value float64) *prompb.WriteRequest {
	req := &prompb.WriteRequest{}
	for i := range n {
		req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
			Labels: []prompb.Label{
				{Name: "__name__", Value: "requests_total"},
				{Name: "instance", Value: fmt.Sprintf("host-%04d", i)},
				{Name: "job", Value: "api"},
			},
			Samples: []prompb.Sample{{Timestamp: at, Value: value}},
		})
	}
	return req
}

// Realistic returns a request of n series with 10 labels each, about 300 bytes per series.
func Realistic(first, n int, at int64) *prompb.WriteRequest {
	req := &prompb.WriteRequest{Timeseries: make([]prompb.TimeSeries, n)}
	for k := range req.Timeseries {
		i := first + k
		req.Timeseries[k] = prompb.TimeSeries{
			Labels: []prompb.Label{
				{Name: "__name__", Value: fmt.Sprintf("http_requests_duration_seconds_%d", i%50)},
				{Name: "cluster", Value: "production-eu-west-1"},
				{Name: "code", Value: "200"},
				{Name: "container", Value: "frontend-server"},
				{Name: "endpoint", Value: "metrics"},
				{Name: "instance", Value: fmt.Sprintf("10.1.%d.%d:9090", i/250, i%250)},
				{Name: "job", Value: "kubernetes-service-endpoints"},
				{Name: "method", Value: "GET"},
				{Name: "namespace", Value: "monitoring-system"},
				{Name: "pod", Value: fmt.Sprintf("frontend-5d9f7c-%05d", i)},
			},
			Samples: []prompb.Sample{{Timestamp: at, Value: float64(i) * 1.5}},
		}
	}
	return req
}

// Batch decodes a request into a wire.Batch.
func Batch(t testing.TB, req *prompb.WriteRequest) *wire.Batch {
	t.Helper()
	raw, err := req.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	b := &wire.Batch{}
	if err := wire.WalkV1(raw, wire.Limits{MinTime: math.MinInt64}, b); err != nil {
		t.Fatal(err)
	}
	return b
}

// Frames returns the series of a request in the encoding that is sent to replicas, and the number
// of its samples.
func Frames(t testing.TB, req *prompb.WriteRequest) (frames []byte, samples int) {
	t.Helper()
	b := Batch(t, req)
	return b.Frames, b.Samples
}

// V2 converts a request to remote write 2.0.
func V2(t testing.TB, req *prompb.WriteRequest) []byte {
	t.Helper()
	table := writev2.NewSymbolTable()
	out := &writev2.Request{}
	for _, ts := range req.Timeseries {
		var v2 writev2.TimeSeries
		for _, l := range ts.Labels {
			v2.LabelsRefs = append(v2.LabelsRefs, table.Symbolize(l.Name), table.Symbolize(l.Value))
		}
		for _, s := range ts.Samples {
			v2.Samples = append(v2.Samples, writev2.Sample{Value: s.Value, Timestamp: s.Timestamp, StartTimestamp: s.Timestamp - 1000})
		}
		for _, h := range ts.Histograms {
			v2.Histograms = append(v2.Histograms, writev2.FromIntHistogram(0, h.Timestamp, h.ToIntHistogram()))
		}
		for _, e := range ts.Exemplars {
			x := writev2.Exemplar{Value: e.Value, Timestamp: e.Timestamp}
			for _, l := range e.Labels {
				x.LabelsRefs = append(x.LabelsRefs, table.Symbolize(l.Name), table.Symbolize(l.Value))
			}
			v2.Exemplars = append(v2.Exemplars, x)
		}
		out.Timeseries = append(out.Timeseries, v2)
	}
	out.Symbols = table.Symbols()
	raw, err := out.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// V2WithStart returns a remote write 2.0 request whose samples have the start timestamp start.
func V2WithStart(t testing.TB, start int64, req *prompb.WriteRequest) []byte {
	t.Helper()
	var v2 writev2.Request
	err := v2.Unmarshal(V2(t, req))
	for i := range v2.Timeseries {
		for k := range v2.Timeseries[i].Samples {
			v2.Timeseries[i].Samples[k].StartTimestamp = start
		}
	}
	raw, failed := v2.Marshal()
	if err = errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	return raw
}

// Gzip compresses a body with gzip.
func Gzip(t testing.TB, raw []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := w.Write(raw); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// Zstd compresses a body with Zstandard.
func Zstd(t testing.TB, raw []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	return w.EncodeAll(raw, nil)
}
