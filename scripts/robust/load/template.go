package load

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/prometheus/prometheus/prompb"
)

// Template is an encoded write request with placeholders for values and timestamps. It makes
// sending cheap, which matters because the nodes run on the same machine.
type Template struct {
	// Tenant is the ID of the tenant that the samples belong to.
	Tenant string
	body   []byte
	values []int // offsets of the sample values, encoded as 8-byte doubles
	times  []int // offsets of the timestamps, encoded as 6-byte varints
	// value returns the sample value of the i-th series in a round.
	value func(i, round int) float64
}

// placeholderTime takes six bytes as a varint, like every timestamp from 2004 to 2109.
const placeholderTime = 1 << 41

// NewTemplate builds a request with one sample per series. Any additional labels are inserted after
// the metric name.
func NewTemplate(tenant string, series iter.Seq[int], labelCount int, further ...prompb.Label) (*Template, error) {
	return newTemplate(tenant, series, func(i int) []prompb.Label { return slices.Insert(SeriesLabels(i, labelCount), 1, further...) })
}

func newTemplate(tenant string, series iter.Seq[int], labelsOf func(i int) []prompb.Label) (*Template, error) {
	t := &Template{Tenant: tenant, value: Value}
	for i := range series {
		ts := prompb.TimeSeries{
			Labels:  labelsOf(i),
			Samples: []prompb.Sample{{Value: math.Pi, Timestamp: placeholderTime}},
		}
		raw, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{ts}}).Marshal()
		if err != nil {
			return nil, err
		}
		hole := append([]byte{0x09}, binary.LittleEndian.AppendUint64(nil, math.Float64bits(math.Pi))...)
		at := bytes.LastIndex(raw, hole)
		if at < 0 || raw[at+9] != 0x10 {
			return nil, fmt.Errorf("series %d: sample not found in the encoded request", i)
		}
		t.values = append(t.values, len(t.body)+at+1)
		t.times = append(t.times, len(t.body)+at+10)
		t.body = append(t.body, raw...)
	}
	return t, nil
}

// From yields n consecutive series numbers, starting at first.
func From(first, n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := first; i < first+n && yield(i); i++ {
		}
	}
}

// Names is the number of metric names. Series i has the name i mod Names.
const Names = 50

// Name returns the i-th metric name.
func Name(i int) string { return fmt.Sprintf("http_request_duration_seconds_bucket_%02d", i%Names) }

// SeriesLabels returns count labels for series i that resemble a container metric. Ten labels take
// about 240 bytes.
func SeriesLabels(i, count int) []prompb.Label {
	pod := i / Names
	all := []prompb.Label{
		{Name: "__name__", Value: Name(i)},
		{Name: "cluster", Value: "prod-eu-1"},
		{Name: "container", Value: "api-server"},
		{Name: "endpoint", Value: "http-metrics"},
		{Name: "instance", Value: fmt.Sprintf("10.12.%d.%d:8080", pod/250, pod%250)},
		{Name: "job", Value: "monitoring/api-server"},
		{Name: "method", Value: "GET"},
		{Name: "namespace", Value: "payments-production"},
		{Name: "pod", Value: fmt.Sprintf("api-server-7c9f8d6b5-%05d", pod)},
		{Name: "service", Value: "api-server"},
	}
	for n := len(all); n < count; n++ {
		all = append(all, prompb.Label{Name: fmt.Sprintf("zone_%02d", n), Value: "eu-central-1a"})
	}
	return all[:min(count, len(all))]
}

// Samples returns the number of samples in each request built from the template.
func (t *Template) Samples() int { return len(t.values) }

// Value returns the sample value of a request's i-th series in the given round (simulated scrape).
// A third of the series are constant, and the rest increase.
func Value(i, round int) float64 {
	if i%3 == 2 {
		return float64(i)
	}
	return float64(i + round*7)
}

// fill copies the encoded request to dst, inserts the timestamp and the given round's sample
// values, and returns the result.
func (t *Template) fill(dst []byte, round int, at int64) []byte {
	dst = append(dst[:0], t.body...)
	for i := range t.values {
		binary.LittleEndian.PutUint64(dst[t.values[i]:], math.Float64bits(t.value(i, round)))
		binary.PutUvarint(dst[t.times[i]:t.times[i]+6], uint64(at))
	}
	return dst
}
