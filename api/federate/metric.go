package federate

import (
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

func metricOf(s promql.Sample) *dto.Metric {
	m := &dto.Metric{TimestampMs: new(s.T)}
	s.Metric.Range(func(l labels.Label) {
		if l.Name != model.MetricNameLabel {
			m.Label = append(m.Label, &dto.LabelPair{Name: &l.Name, Value: &l.Value})
		}
	})
	if !s.Metric.Has(model.InstanceLabel) {
		m.Label = append(m.Label, &dto.LabelPair{Name: new(model.InstanceLabel), Value: new("")})
	}
	switch {
	case s.H == nil:
		m.Untyped = &dto.Untyped{Value: new(s.F)}
	case s.H.UsesCustomBuckets():
		m.Histogram = &dto.Histogram{SampleCountFloat: &s.H.Count, SampleSum: &s.H.Sum, Bucket: cumulativeBuckets(s.H)}
	default:
		m.Histogram = &dto.Histogram{
			SampleCountFloat: &s.H.Count, SampleSum: &s.H.Sum, Schema: &s.H.Schema,
			ZeroThreshold: &s.H.ZeroThreshold, ZeroCountFloat: &s.H.ZeroCount,
			NegativeSpan: spansOf(s.H.NegativeSpans), NegativeCount: s.H.NegativeBuckets,
			PositiveSpan: spansOf(s.H.PositiveSpans), PositiveCount: s.H.PositiveBuckets,
		}
	}
	return m
}

func spansOf(spans []histogram.Span) (all []*dto.BucketSpan) {
	for _, span := range spans {
		all = append(all, &dto.BucketSpan{Offset: &span.Offset, Length: &span.Length})
	}
	return all
}

// cumulativeBuckets returns a classic bucket for each custom bound. The count implies the bucket +Inf.
func cumulativeBuckets(h *histogram.FloatHistogram) []*dto.Bucket {
	counts := make([]float64, len(h.CustomValues))
	for it := h.PositiveBucketIterator(); it.Next(); {
		if b := it.At(); int(b.Index) < len(counts) {
			counts[b.Index] = b.Count
		}
	}
	buckets := make([]*dto.Bucket, len(counts))
	for i := range counts {
		if i > 0 {
			counts[i] += counts[i-1]
		}
		buckets[i] = &dto.Bucket{UpperBound: &h.CustomValues[i], CumulativeCountFloat: &counts[i]}
	}
	return buckets
}
