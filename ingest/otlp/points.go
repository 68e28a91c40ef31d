package otlp

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// Points maps the samples of a batch to the data points of the request, and counts the data
// points that are not stored completely.
type Points struct {
	// Total is the number of data points of the request.
	Total int
	// Delta names a metric with delta temporality, and MergedScopes a metric in which different scopes
	// write to the same series. Each is "" if there is none.
	Delta, MergedScopes string

	of          []uint32            // index of the OTLP data point that each sample and exemplar of the batch came from
	added       [][]string          // for each data point, the labels that it has only because of Promoted.Sources; may be shorter
	refused     map[uint32]struct{} // data points with a refused sample
	filtered    int                 // data points that were refused before conversion
	next        uint32              // index of the next data point
	inHistogram bool                // whether the next sample belongs to the same classic histogram
}

// The constant none stands in for the data point index of target_info samples and exemplars, whose
// refusal does not reject a data point.
const none = ^uint32(0)

// Refuse records that the sample with the given index in the batch was refused permanently.
func (p *Points) Refuse(sample int) {
	if sample < len(p.of) {
		p.reject(p.of[sample])
	}
}

// Added returns the labels that the series of a sample has only because of Promoted.Sources.
func (p *Points) Added(sample int) []string {
	if sample >= len(p.of) || uint64(p.of[sample]) >= uint64(len(p.added)) {
		return nil
	}
	return p.added[p.of[sample]]
}

// HasAdded reports whether Added returns a label for any sample.
func (p *Points) HasAdded() bool { return len(p.added) > 0 }

// Rejected returns the number of data points with a refused sample.
func (p *Points) Rejected() int { return p.filtered + len(p.refused) }

func (p *Points) reject(point uint32) {
	if point == none {
		return
	}
	if p.refused == nil {
		p.refused = map[uint32]struct{}{}
	}
	p.refused[point] = struct{}{}
}

// The metric name and help text of the samples that the converter generates for a resource.
const (
	targetInfo = "target_info"
	targetHelp = "Target metadata"
)

// point returns the index of a sample's data point. It relies on the order in which the converter
// appends samples: a histogram ends with its +Inf bucket, a summary starts with its sum, and other
// data points have one sample.
func (p *Points) point(ls labels.Labels, native bool, o *storage.AOptions) uint32 {
	name := ls.Get(model.MetricNameLabel)
	switch {
	case native:
	case o.MetricFamilyName == targetInfo && o.Metadata.Help == targetHelp:
		return none
	case o.Metadata.Type == model.MetricTypeHistogram, o.Metadata.Type == model.MetricTypeUnknown && name != o.MetricFamilyName: // the converter gives delta histograms the metric type "unknown"
		begins := !p.inHistogram
		p.inHistogram = !hasFamilySuffix(name, o.MetricFamilyName, "_bucket") || ls.Get(model.BucketLabel) != "+Inf"
		if !begins {
			return p.next - 1
		}
	case o.Metadata.Type == model.MetricTypeSummary && !hasFamilySuffix(name, o.MetricFamilyName, "_sum"):
		return p.next - 1
	}
	p.next++
	return p.next - 1
}

// hasFamilySuffix reports whether name is the metric family's name followed by suffix.
func hasFamilySuffix(name, family, suffix string) bool {
	return len(name) == len(family)+len(suffix) && strings.HasSuffix(name, suffix)
}

// exampleName returns a copy of a metric name that is short and valid UTF-8, as heartbeats require.
func exampleName(name string) string {
	const most = 100
	return strings.Clone(strings.ToValidUTF8(name[:min(len(name), most)], "?"))
}
