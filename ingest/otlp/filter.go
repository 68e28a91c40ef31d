package otlp

import (
	"slices"

	"github.com/prometheus/otlptranslator"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/muster-metrics/muster/ingest/wire"
)

// maxAttributes is the maximum number of attributes in one set. The converter joins the values of
// attributes that map to the same label, at a cost that grows faster than their size.
const maxAttributes = 512

// filter removes the data points on which Prometheus' converter would fail, and counts them as
// refused. It also checks timestamps: the converter adds a target_info sample every few minutes
// between a resource's oldest and newest timestamp, so a single data point without a timestamp
// would generate millions of samples.
type filter struct {
	lim    wire.Limits
	layout *wire.Layout
	batch  *wire.Batch
	points *Points
	names  otlptranslator.MetricNamer
	labels otlptranslator.LabelNamer
	err    error // set if the request exceeds a limit

	sources sources
}

func newFilter(lim wire.Limits, l *wire.Layout, b *wire.Batch, p *Points, promoted Promoted) *filter {
	f := &filter{
		lim: lim, layout: l, batch: b, points: p,
		names: otlptranslator.MetricNamer{WithMetricSuffixes: settings.AddMetricSuffixes},
		labels: otlptranslator.LabelNamer{
			UnderscoreLabelSanitization: settings.LabelNameUnderscoreSanitization, //nolint:staticcheck // deprecated, but the OTLP converter uses it too
			PreserveMultipleUnderscores: settings.LabelNamePreserveMultipleUnderscores,
		},
	}
	f.sources = sources{Promoted: promoted, namer: f.labels, current: map[string]*sourceAttribute{}}
	return f
}

// apply removes invalid data points from md. An error means that the request exceeds a limit.
func (s *filter) apply(md pmetric.Metrics) error {
	resources := md.ResourceMetrics()
	for i := range resources.Len() {
		s.resource(resources.At(i).Resource().Attributes())
		scopes := resources.At(i).ScopeMetrics()
		for j := range scopes.Len() {
			s.scope(scopes.At(j))
		}
	}
	return s.err
}

// identifying lists the resource attributes that become the labels job and instance.
var identifying = map[string]bool{"service.name": true, "service.namespace": true, "service.instance.id": true}

// resource validates the attributes of a resource. If they cannot be converted to labels, it keeps
// only the identifying, distinguishing and promoted attributes, so that the resource keeps its own series.
func (s *filter) resource(attributes pcommon.Map) {
	if reason, ok := s.attributes(attributes); !ok {
		s.refuse(reason, 0, 1, targetInfo, attributes)
		attributes.RemoveIf(func(name string, _ pcommon.Value) bool {
			isSource := s.sources.Sources && slices.Contains(distinguishing, name)
			return !identifying[name] && !isSource && !slices.Contains(s.sources.Attributes, name)
		})
	}
	s.sources.resource(attributes)
}

// scope removes the invalid data points of a scope, and the metrics that become empty.
func (s *filter) scope(sm pmetric.ScopeMetrics) {
	reason, ok := wire.Reason(0), true
	if s.sources.Scopes {
		reason, ok = checkScopeLabels(sm)
	}
	sm.Metrics().RemoveIf(func(m pmetric.Metric) bool {
		left := s.metric(m, reason, ok)
		if left > 0 && s.points.Delta == "" && temporalityOf(m) == pmetric.AggregationTemporalityDelta {
			s.points.Delta = exampleName(m.Name())
		}
		return left == 0
	})
}

// metric removes the invalid data points of a metric and returns the number that remain. Unless ok is
// true, all are invalid for the given reason.
func (s *filter) metric(m pmetric.Metric, every wire.Reason, ok bool) int {
	if ok {
		every, ok = s.checkMetric(m)
	}
	isDelta := temporalityOf(m) == pmetric.AggregationTemporalityDelta
	drop := func(p dataPoint, samples int) bool {
		reason, good := every, ok
		if good {
			reason, good = s.checkPoint(p)
		}
		if !good {
			s.refuse(reason, timeOf(p), samples, m.Name(), p.Attributes())
			s.points.filtered++
			return true
		}
		s.sources.point(p.Attributes(), isDelta)
		return false
	}
	switch m.Type() {
	case pmetric.MetricTypeGauge:
		points := m.Gauge().DataPoints()
		points.RemoveIf(func(p pmetric.NumberDataPoint) bool {
			s.batch.IgnoredExemplars += p.Exemplars().Len() // Prometheus does not store exemplars of gauges
			return drop(p, 1)
		})
		return points.Len()
	case pmetric.MetricTypeSum:
		points := m.Sum().DataPoints()
		points.RemoveIf(func(p pmetric.NumberDataPoint) bool {
			s.exemplars(p.Exemplars())
			return drop(p, 1)
		})
		return points.Len()
	case pmetric.MetricTypeHistogram:
		points := m.Histogram().DataPoints()
		points.RemoveIf(func(p pmetric.HistogramDataPoint) bool {
			s.exemplars(p.Exemplars())
			samples := 2 + min(p.ExplicitBounds().Len(), p.BucketCounts().Len())
			if p.HasSum() {
				samples++
			}
			return drop(p, samples)
		})
		return points.Len()
	case pmetric.MetricTypeExponentialHistogram:
		points := m.ExponentialHistogram().DataPoints()
		points.RemoveIf(func(p pmetric.ExponentialHistogramDataPoint) bool {
			s.exemplars(p.Exemplars())
			return drop(p, 1)
		})
		return points.Len()
	case pmetric.MetricTypeSummary:
		points := m.Summary().DataPoints()
		points.RemoveIf(func(p pmetric.SummaryDataPoint) bool { return drop(p, 2+p.QuantileValues().Len()) })
		return points.Len()
	default: // a metric of unknown type has no usable data points
		return 0
	}
}

// exemplars removes exemplars without a value, on which the converter would fail.
func (s *filter) exemplars(list pmetric.ExemplarSlice) {
	list.RemoveIf(func(e pmetric.Exemplar) bool {
		bad := e.ValueType() == pmetric.ExemplarValueTypeEmpty
		if bad {
			s.batch.IgnoredExemplars++
		}
		return bad
	})
}

// dataPoint is the interface shared by all types of OTLP data points.
type dataPoint interface {
	Attributes() pcommon.Map
	Timestamp() pcommon.Timestamp
}

// timeOf returns the timestamp of a data point in Unix milliseconds.
func timeOf(p dataPoint) int64 { return int64(p.Timestamp()) / 1e6 }

// temporalityOf treats gauges and summaries as cumulative.
func temporalityOf(m pmetric.Metric) pmetric.AggregationTemporality {
	kind := pmetric.AggregationTemporalityCumulative
	switch m.Type() {
	case pmetric.MetricTypeSum:
		kind = m.Sum().AggregationTemporality()
	case pmetric.MetricTypeHistogram:
		kind = m.Histogram().AggregationTemporality()
	case pmetric.MetricTypeExponentialHistogram:
		kind = m.ExponentialHistogram().AggregationTemporality()
	}
	return kind
}

// checkMetric reports whether a metric is valid. If not, it also returns the reason, which applies
// to all its data points.
func (s *filter) checkMetric(m pmetric.Metric) (wire.Reason, bool) {
	kind := temporalityOf(m)
	if kind != pmetric.AggregationTemporalityCumulative && kind != pmetric.AggregationTemporalityDelta {
		return wire.NotCumulative, false
	}
	if !hasLetterOrDigit(m.Name()) {
		if _, err := s.names.Build(prometheusremotewrite.TranslatorMetricFromOtelMetric(m)); err != nil {
			return wire.NoMetricName, false
		}
	}
	return 0, true
}

// checkPoint reports whether a data point is valid, and the reason if it is not.
func (s *filter) checkPoint(p dataPoint) (wire.Reason, bool) {
	switch t := timeOf(p); {
	case t < s.lim.MinTime:
		return wire.TooOld, false
	case s.lim.MaxTime != 0 && t > s.lim.MaxTime:
		return wire.TooNew, false
	}
	if e, ok := p.(pmetric.ExponentialHistogramDataPoint); ok && e.Scale() < histogram.ExponentialSchemaMin {
		return wire.ScaleTooCoarse, false
	}
	return s.attributes(p.Attributes())
}

func (s *filter) attributes(attributes pcommon.Map) (wire.Reason, bool) {
	if attributes.Len() > maxAttributes {
		return wire.TooManyLabels, false
	}
	size := 0
	for name, value := range attributes.All() {
		if size += len(name) + sizeOf(value); size > wire.MaxLabelBytes {
			return wire.LabelsTooLong, false
		}
		if hasLetterOrDigit(name) {
			continue
		}
		if _, err := s.labels.Build(name); err != nil {
			return wire.AttributeName, false
		}
	}
	return 0, true
}

// sizeOf estimates the length of a value as text.
func sizeOf(v pcommon.Value) int {
	switch v.Type() {
	case pcommon.ValueTypeStr:
		return len(v.Str())
	case pcommon.ValueTypeBytes:
		return 2 * v.Bytes().Len()
	case pcommon.ValueTypeMap, pcommon.ValueTypeSlice:
		return len(v.AsString())
	default:
		return 8
	}
}

// hasLetterOrDigit reports whether a name contains an ASCII letter or digit, so that it is not
// empty after conversion to a metric or label name.
func hasLetterOrDigit(name string) bool {
	for i := range len(name) {
		if c := name[i] | 0x20; c >= 'a' && c <= 'z' || c >= '0' && c <= '9' && name[i] == c {
			return true
		}
	}
	return false
}

func (s *filter) refuse(reason wire.Reason, t int64, samples int, name string, attributes pcommon.Map) {
	err := s.layout.Refuse(reason, t, samples, func() string {
		pairs := []string{"__name__", name}
		for k, v := range attributes.All() {
			if pairs = append(pairs, k, v.AsString()); len(pairs) > 20 {
				break
			}
		}
		return wire.Show(pairs...)
	})
	if s.err == nil {
		s.err = err
	}
}
