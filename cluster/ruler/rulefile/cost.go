package rulefile

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

const (
	// MaxRangeItems is the number of series or labels over which a template may range. The evaluator must enforce it.
	MaxRangeItems = 100

	maxInputFactor     = 10_000
	maxFixedBytes      = 256 << 10
	maxTemplateQueries = 4
	maxAlertQueries    = 16
)

// Cost describes the expansion of all templates of one alert.
type Cost struct {
	// Queries is true if a template may run a query. RangesQuery and RangesLabels are true if a template ranges over a
	// query's result or over the alert's labels.
	Queries, RangesQuery, RangesLabels bool
	// Patterns holds the templates' regular expressions.
	Patterns []string
	// UnknownFields has an error for each template that reads a field that does not exist, and so expands to an error.
	UnknownFields []error

	total bound
}

// Bytes returns an upper bound for the output and all intermediate values. The input is the size of the external
// labels and URL, plus the InputBytes of the alert's sample and of the results of the templates' queries.
func (c Cost) Bytes(input int64) int64 {
	return int64(math.Ceil(c.total.input*float64(input) + c.total.fixed))
}

// InputBytes returns an upper bound for the size of a sample when a template prints it.
func InputBytes(s promql.Sample) int64 {
	const punctuation, histogramFields, bucketBytes = 24, 16, 128
	size := numberBytes + punctuation
	s.Metric.Range(func(l labels.Label) { size += len(l.Name) + len(l.Value) + 2 })
	if h := s.H; h != nil {
		spans := len(h.PositiveSpans) + len(h.NegativeSpans)
		size += bucketBytes * (histogramFields + spans + len(h.PositiveBuckets) + len(h.NegativeBuckets) + len(h.CustomValues))
	}
	return int64(size)
}

// TemplateCost returns the cost of an alerting rule's templates, or an error if it is too high or has no bound. The
// labels must include the group's labels. The check is static because an expansion cannot be interrupted.
func TemplateCost(labels, annotations map[string]string) (Cost, error) {
	var a analysis
	if err := a.addAll("label", labels); err != nil {
		return Cost{}, err
	}
	if err := a.addAll("annotation", annotations); err != nil {
		return Cost{}, err
	}
	a.Queries = a.queries > 0
	return a.Cost, nil
}

func (a *analysis) addAll(noun string, templates map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(templates)) {
		before := a.queries
		a.charge(fixed(len(name)))
		a.template(templates[name])
		if len(a.unknown) > 0 {
			a.UnknownFields = append(a.UnknownFields, fmt.Errorf("%s: the field %.200s does not exist: templates have $labels, $value, $externalLabels and $externalURL",
				partName(noun, name), strings.Join(slices.Compact(a.unknown), " and ")))
			a.unknown = nil
		}
		if a.queries-before > maxTemplateQueries || a.queries > maxAlertQueries {
			a.refuse("too many queries: use at most %d in a template and %d in a rule", maxTemplateQueries, maxAlertQueries)
		}
		if a.err != nil {
			return fmt.Errorf("%s: %w", partName(noun, name), a.err)
		}
	}
	return nil
}

func (a *analysis) charge(b bound) {
	a.total = a.total.plus(b)
	if a.total.exceeds(maxInputFactor, maxFixedBytes) {
		a.refuse("the rule's templates could produce more than %d KiB, or %d times their input: shorten or simplify them", maxFixedBytes>>10, maxInputFactor)
	}
}

// A bound is a size in bytes: a multiple of the whole input, plus a multiple of the current item of a range, plus a
// constant. Floats cannot wrap around.
type bound struct{ input, item, fixed float64 }

func fixed(bytes int) bound { return bound{fixed: float64(bytes)} }

func (b bound) plus(c bound) bound {
	return bound{b.input + c.input, b.item + c.item, b.fixed + c.fixed}
}

func (b bound) times(n float64) bound { return bound{b.input * n, b.item * n, b.fixed * n} }

func (b bound) atLeast(c bound) bound {
	return bound{max(b.input, c.input), max(b.item, c.item), max(b.fixed, c.fixed)}
}

func (b bound) exceeds(factor, bytes float64) bool { return b.input+b.item > factor || b.fixed > bytes }

// overAllItems returns the sum over the iterations of a range. All items together are no larger than the input.
func (b bound) overAllItems() bound {
	return bound{input: b.input*MaxRangeItems + b.item, fixed: b.fixed * MaxRangeItems}
}
