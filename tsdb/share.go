package tsdb

import "github.com/prometheus/prometheus/model/histogram"

// A Share iterates over the part of a write request that is sent to one node: series in any order,
// each with its samples. Its data is valid only during the append call.
type Share interface {
	// Reset rewinds the iterator to before the first series.
	Reset()
	// Next advances to the next series and reports whether one exists.
	Next() bool
	// Labels returns the series' labels in the memory layout of labels.Labels: alternating names
	// and values, sorted by name. Each string is prefixed with its length, as one byte or as 255
	// followed by three bytes. The result is valid until the append returns.
	Labels() []byte
	// Hash returns the xxhash64 of Labels.
	Hash() uint64
	// Start returns the start timestamp of the series in Unix milliseconds, or 0 if it has none. It
	// precedes the series' first sample in the share.
	Start() int64
	// Sample returns the next float sample of the series, with its timestamp in Unix milliseconds.
	// The value's exact bit pattern is preserved.
	Sample() (t int64, v float64, ok bool)
	// Histogram returns the next native histogram of the series; ok is false if none is left. A
	// series has either histograms or float samples. Exactly one of h and fh is set, and the TSDB
	// takes ownership of it. If both are nil, the histogram was invalid (BadHistogram).
	Histogram() (t int64, h *histogram.Histogram, fh *histogram.FloatHistogram, ok bool)
}

// An Outcome is the result of appending one sample. Its numeric values are sent to other nodes.
type Outcome uint8

// The possible outcomes of appending a sample.
const (
	Stored       Outcome = iota // the sample is in the WAL and readable, from this or an earlier write
	Conflict                    // a different value is stored for the same timestamp
	TooOld                      // the sample is too old for this replica to store, so another replica must have it
	BadLabels                   // the labels are not in canonical form
	BadHistogram                // the histogram is invalid
	SeriesLimit                 // a new series that would exceed the tenant's limit
	StaleSeries                 // this store does not own the series' slot; never returned by this package
	Failed                      // the sample was not stored because of a possibly transient error
	outcomes                    // number of outcomes
)

// MetricLimit is the outcome for a new series that would exceed its metric's limit. The values before it belong to other
// packages, and the metrics count it as SeriesLimit.
const MetricLimit Outcome = 15

var outcomeNames = [outcomes]string{"stored", "conflict", "hole", "bad_labels", "bad_histogram", "series_limit", "stale_series", "failed"}

func (o Outcome) String() string {
	if o < outcomes {
		return outcomeNames[o]
	}
	if o == MetricLimit {
		return "metric_limit"
	}
	return "unknown"
}
