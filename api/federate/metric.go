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
		m.Histogram = classicOf(s.H)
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

// classicOf returns a classic bucket for each custom bound. The count implies the bucket +Inf, so it is raised to the
// sum of the buckets if rounding has left it below. A scraper would refuse a negative bucket.
func classicOf(h *histogram.FloatHistogram) *dto.Histogram {
	counts := make([]float64, len(h.CustomValues)+1)
	for it := h.PositiveBucketIterator(); it.Next(); {
		if b := it.At(); int(b.Index) < len(counts) {
			counts[b.Index] = b.Count
		}
	}
	buckets := make([]*dto.Bucket, len(h.CustomValues))
	for i := range buckets {
		counts[i+1] += counts[i]
		buckets[i] = &dto.Bucket{UpperBound: &h.CustomValues[i], CumulativeCountFloat: &counts[i]}
	}
	count := h.Count
	if sum := counts[len(buckets)]; sum > count {
		count = sum
	}
	return &dto.Histogram{SampleCountFloat: &count, SampleSum: &h.Sum, Bucket: buckets}
}
