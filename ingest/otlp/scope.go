package otlp

import (
	"hash/maphash"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/muster-metrics/muster/ingest/wire"
)

// scopeCheck finds a series to which different scopes of one request write. It compares the converted
// labels, because different names and attributes can result in the same series.
type scopeCheck struct {
	scopes  []scopeSpan       // the current scope and the later ones
	next    uint32            // index of the next data point to check
	writers map[uint64]uint64 // the scope's hash for each series' hash
}

// scopeSpan is the hash of a scope, and the index after its last data point.
type scopeSpan struct {
	hash uint64
	end  uint32
}

// newScopeCheck returns the check for a filtered request, or nil if all its scopes are the same.
func newScopeCheck(md pmetric.Metrics) *scopeCheck {
	var scopes []scopeSpan
	var end uint32
	for _, rm := range md.ResourceMetrics().All() {
		for _, sm := range rm.ScopeMetrics().All() {
			for _, m := range sm.Metrics().All() {
				end += uint32(pointCount(m))
			}
			scopes = append(scopes, scopeSpan{hashScope(sm), end})
		}
	}
	if !slices.ContainsFunc(scopes, func(s scopeSpan) bool { return s.hash != scopes[0].hash }) {
		return nil
	}
	return &scopeCheck{scopes: scopes, writers: make(map[uint64]uint64, end)}
}

// merges reports whether another scope has written to the series. It checks one sample of each data point.
func (c *scopeCheck) merges(point uint32, ls labels.Labels) bool {
	if point == none || point < c.next {
		return false
	}
	c.next = point + 1
	for len(c.scopes) > 1 && point >= c.scopes[0].end {
		c.scopes = c.scopes[1:]
	}
	series, current := ls.Hash(), c.scopes[0].hash
	earlier, seen := c.writers[series]
	c.writers[series] = current
	return seen && earlier != current
}

var scopeSeed = maphash.MakeSeed()

// hashScope hashes the labels that promotion would add, in any order. A scope without a name adds none.
func hashScope(sm pmetric.ScopeMetrics) uint64 {
	s := sm.Scope()
	if s.Name() == "" {
		return 0
	}
	sum := maphash.Comparable(scopeSeed, [3]string{s.Name(), s.Version(), sm.SchemaUrl()})
	for name, value := range s.Attributes().All() {
		sum += maphash.Comparable(scopeSeed, [2]string{name, value.AsString()})
	}
	return sum
}

func pointCount(m pmetric.Metric) int {
	switch m.Type() {
	case pmetric.MetricTypeGauge:
		return m.Gauge().DataPoints().Len()
	case pmetric.MetricTypeSum:
		return m.Sum().DataPoints().Len()
	case pmetric.MetricTypeHistogram:
		return m.Histogram().DataPoints().Len()
	case pmetric.MetricTypeExponentialHistogram:
		return m.ExponentialHistogram().DataPoints().Len()
	case pmetric.MetricTypeSummary:
		return m.Summary().DataPoints().Len()
	default:
		return 0
	}
}

// checkScopeLabels reports whether a scope can be promoted. Otherwise it returns the reason and clears the
// scope, because the converter builds the labels even of a scope without metrics.
func checkScopeLabels(sm pmetric.ScopeMetrics) (wire.Reason, bool) {
	s := sm.Scope()
	size := len(s.Name()) + len(s.Version()) + len(sm.SchemaUrl())
	for name, value := range s.Attributes().All() {
		size += len(name) + sizeOf(value)
	}
	if s.Name() == "" || size <= wire.MaxLabelBytes && s.Attributes().Len() <= maxAttributes {
		return 0, true
	}
	s.SetName("")
	if size > wire.MaxLabelBytes {
		return wire.LabelsTooLong, false
	}
	return wire.TooManyLabels, false
}
