package main

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// request is a remote write 1.0 request and its expected status code.
type request struct {
	name   string
	labels []prompb.Label
	value  float64
	age    time.Duration
	header [2]string // name and value of a header to override
	body   []byte    // raw body to send instead of labels and value
	want   int
}

// requests returns test cases derived from the remote write 1.0 specification.
func requests() []request {
	named := []prompb.Label{{Name: "__name__", Value: "up"}, {Name: "job", Value: "first"}}
	all := []request{
		{name: "a sample", labels: named, value: 1, want: 204},
		{name: "no name", labels: named[1:], value: 1, want: 400},
		{name: "no labels", value: 1, want: 400},
		{name: "a label twice", labels: []prompb.Label{named[0], named[1], named[1]}, value: 1, want: 400},
		{name: "an empty label name", labels: []prompb.Label{{Value: "x"}, named[0]}, value: 1, want: 400},
		{name: "labels that are not UTF-8", labels: []prompb.Label{named[0], {Name: "x", Value: "\xff"}}, value: 1, want: 400},
		{name: "not in order", labels: []prompb.Label{named[1], named[0]}, value: 1, want: 204},
		{name: "dots and spaces", labels: []prompb.Label{{Name: "__name__", Value: "resource cpu.usage"}, {Name: "job.name", Value: "a b"}}, value: 1, want: 204},
		{name: "late, within the window", labels: named, value: 1, age: time.Hour, want: 204},
		{name: "too old", labels: named, value: 1, age: 100 * time.Hour, want: 400},
		{name: "too far ahead", labels: named, value: 1, age: -time.Hour, want: 400},
		{name: "the older content type", labels: named, value: 1, header: [2]string{"Content-Type", "application/x-protobuf;proto=prometheus.WriteRequest"}, want: 204},
		{name: "no version", labels: named, value: 1, header: [2]string{"X-Prometheus-Remote-Write-Version", ""}, want: 204},
		{name: "JSON", labels: named, value: 1, header: [2]string{"Content-Type", "application/json"}, want: 415},
		{name: "an unknown message", labels: named, value: 1, header: [2]string{"Content-Type", "application/x-protobuf;proto=other.Request"}, want: 415},
		{name: "deflate", labels: named, value: 1, header: [2]string{"Content-Encoding", "deflate"}, want: 415},
		{name: "not snappy", body: []byte("0nonsense"), want: 400},
		{name: "snappy, and no protobuf", body: snappy.Encode(nil, []byte("\x0a\xff")), want: 400},
		{name: "nothing", body: snappy.Encode(nil, nil), want: 204},
	}
	for name, v := range map[string]float64{"stale": math.Float64frombits(value.StaleNaN), "NaN": math.NaN(), "+Inf": math.Inf(1), "-Inf": math.Inf(-1), "0": 0} {
		all = append(all, request{name: "value " + name, labels: append([]prompb.Label{}, named[0], prompb.Label{Name: "value", Value: name}), value: v, want: 204})
	}
	return all
}

// askV1 sends each request twice, because a retry must get the same response.
func askV1(ctx context.Context, url string) ([]answer, error) {
	var answers []answer
	for i, p := range requests() {
		body := p.body
		if body == nil {
			at := time.Now().Add(-p.age).UnixMilli() + int64(i)
			req := prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{Labels: p.labels, Samples: []prompb.Sample{{Value: p.value, Timestamp: at}}}}}
			raw, err := req.Marshal()
			if err != nil {
				return nil, err
			}
			body = snappy.Encode(nil, raw)
		}
		for attempt := range 2 {
			a, err := p.ask(ctx, url, body, attempt)
			if err != nil {
				return nil, err
			}
			answers = append(answers, a)
		}
	}
	return answers, nil
}

func (p request) ask(ctx context.Context, url string, body []byte, attempt int) (answer, error) {
	header := map[string]string{
		"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "X-Prometheus-Remote-Write-Version": "0.1.0",
		"THANOS-TENANT": "compliance-1",
	}
	if attempt > 0 {
		header["Retry-Attempt"] = fmt.Sprint(attempt)
	}
	if p.header[0] != "" {
		header[p.header[0]] = p.header[1]
	}
	got, err := fleet.Ask(ctx, http.DefaultClient, http.MethodPost, url, header, body)
	if err != nil {
		return answer{}, fmt.Errorf("%s: %w", p.name, err)
	}
	a := answer{test: p.name, code: got.Status, want: []int{p.want}, body: string(got.Body)}
	for name := range got.Header {
		if len(name) > 26 && name[:26] == "X-Prometheus-Remote-Write-" && got.Status/100 != 4 {
			a.want, a.body = nil, name+" must not be set in a non-4xx response to remote write 1.0"
		}
	}
	return a, nil
}
