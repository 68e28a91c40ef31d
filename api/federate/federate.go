// Package federate encodes the newest samples of series as the response of Prometheus' /federate.
//
// Floats are untyped. Native histograms need protobuf, and the text format omits them. Histograms with custom buckets
// become classic histograms. Each series has the label instance, which may be empty, so that a scraper with
// honor_labels does not add its own.
package federate

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

// Estimated memory in bytes while a series is encoded.
const (
	seriesCost = 400
	labelCost  = 300
	// textFactor is the number of copies of a label's or bucket's bytes, with escaping and the growth of buffers.
	textFactor = 8
	// batchBytes ends a message of a large family.
	batchBytes = 4 << 20
)

// Response holds the samples of one response.
type Response struct {
	format  expfmt.Format
	samples promql.Vector
	bytes   int64 // to encode all samples at once
	largest int64 // to encode one sample
}

// NewResponse returns an empty response in the format that a request accepts.
func NewResponse(request http.Header) *Response {
	offered := []expfmt.Format{
		expfmt.NewFormat(expfmt.TypeProtoDelim), expfmt.NewFormat(expfmt.TypeProtoText),
		expfmt.NewFormat(expfmt.TypeProtoCompact), expfmt.NewFormat(expfmt.TypeTextPlain),
	}
	return &Response{format: expfmt.NegotiateAccept(request, offered...)}
}

func (r *Response) isText() bool { return r.format.FormatType() == expfmt.TypeTextPlain }

// Add adds a sample, unless the format cannot hold it. Of several samples of a series, the newest is sent.
func (r *Response) Add(s promql.Sample) {
	if !s.Metric.Has(model.MetricNameLabel) || (s.H != nil && !s.H.UsesCustomBuckets() && r.isText()) {
		return
	}
	r.samples = append(r.samples, s)
	r.bytes += encodingBytes(s)
	r.largest = max(r.largest, encodingBytes(s))
}

// Finish keeps the newest sample of each series, sorts them by family, and returns their number. It must precede Send.
func (r *Response) Finish() int {
	slices.SortFunc(r.samples, func(a, b promql.Sample) int { return cmp.Or(labels.Compare(a.Metric, b.Metric), cmp.Compare(b.T, a.T)) })
	r.samples = slices.CompactFunc(r.samples, func(a, b promql.Sample) bool { return labels.Equal(a.Metric, b.Metric) })
	slices.SortStableFunc(r.samples, func(a, b promql.Sample) int {
		x, y := familyOf(a), familyOf(b)
		return cmp.Or(strings.Compare(x.name, y.name), cmp.Compare(x.kind, y.kind))
	})
	return len(r.samples)
}

// SendBytes returns the memory that Send needs besides the samples.
func (r *Response) SendBytes() int64 { return min(r.bytes, batchBytes+r.largest) }

func encodingBytes(s promql.Sample) int64 {
	text := int64(s.Metric.ByteSize())
	size := seriesCost + labelCost*int64(s.Metric.Len()) + textFactor*text
	if s.H != nil {
		// The text format repeats the labels for each custom bucket.
		size += textFactor*int64(s.H.Size()) + int64(len(s.H.CustomValues))*(labelCost+textFactor*text)
	}
	return size
}

// family identifies the series that one message may hold.
type family struct {
	name string
	kind dto.MetricType
}

func familyOf(s promql.Sample) family {
	f := family{s.Metric.Get(model.MetricNameLabel), dto.MetricType_UNTYPED}
	switch {
	case s.H != nil && s.H.CounterResetHint == histogram.GaugeType:
		f.kind = dto.MetricType_GAUGE_HISTOGRAM
	case s.H != nil:
		f.kind = dto.MetricType_HISTOGRAM
	}
	return f
}

// Send writes the response. It returns an error if the body is incomplete.
func (r *Response) Send(ctx context.Context, w http.ResponseWriter) error {
	w.Header().Set("Content-Type", string(r.format))
	var last family
	var buffer bytes.Buffer
	encoder := expfmt.NewEncoder(&buffer, r.format)
	for left := r.samples; len(left) > 0; {
		next := familyOf(left[0])
		message := &dto.MetricFamily{Name: &next.name, Type: &next.kind}
		for size := int64(0); len(left) > 0 && size < batchBytes && familyOf(left[0]) == next; left = left[1:] {
			message.Metric = append(message.Metric, metricOf(left[0]))
			size += encodingBytes(left[0])
		}
		if err := cmp.Or(ctx.Err(), encoder.Encode(message)); err != nil {
			return err
		}
		if r.isText() && next == last {
			_, _ = buffer.ReadBytes('\n') // the text format has one TYPE line per family
		}
		if _, err := io.Copy(w, &buffer); err != nil {
			return err
		}
		last = next
	}
	return nil
}
