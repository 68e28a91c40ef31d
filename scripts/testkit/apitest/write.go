package apitest

import (
	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
)

// Sample is a float, or a histogram if H or FH is set. T is in Unix milliseconds.
type Sample struct {
	T  int64
	V  float64
	H  *histogram.Histogram
	FH *histogram.FloatHistogram
}

// Series is a label set with either float samples or histogram samples.
type Series struct {
	Labels  labels.Labels
	Samples []Sample
}

// Append passes series to the node's TSDB, and returns the outcome of each sample.
func (n *Node) Append(key tsdb.Key, series ...Series) []tsdb.Outcome {
	n.t.Helper()
	samples := 0
	for _, s := range series {
		samples += len(s.Samples)
	}
	out := make([]tsdb.Outcome, samples)
	_, _, err := n.DB.Append(n.t.Context(), key, &share{series: series, at: -1}, false, false, out)
	require.NoError(n.t, err)
	return out
}

// Write is like Append, but fails the test unless every sample is stored.
func (n *Node) Write(key tsdb.Key, series ...Series) {
	n.t.Helper()
	for i, outcome := range n.Append(key, series...) {
		require.Equal(n.t, tsdb.Stored, outcome, "sample %d on %s", i, n.Name)
	}
}

// share presents test series to the TSDB as a share of a write request. It implements
// tsdb.Share.
type share struct {
	series []Series
	at     int
	unread []Sample
}

func (s *share) Reset()         { s.at = -1 }
func (s *share) Labels() []byte { return tsdb.LabelBytes(s.series[s.at].Labels) }
func (s *share) Hash() uint64   { return xxhash.Sum64(s.Labels()) }
func (s *share) Start() int64   { return 0 }

func (s *share) Next() bool {
	if s.at++; s.at >= len(s.series) {
		return false
	}
	s.unread = s.series[s.at].Samples
	return true
}

// take returns the next sample if it is of the wanted kind.
func (s *share) take(isHistogram bool) (next Sample, ok bool) {
	if len(s.unread) == 0 || (s.unread[0].H != nil || s.unread[0].FH != nil) != isHistogram {
		return next, false
	}
	next, s.unread = s.unread[0], s.unread[1:]
	return next, true
}

func (s *share) Sample() (int64, float64, bool) {
	next, ok := s.take(false)
	return next.T, next.V, ok
}

func (s *share) Histogram() (int64, *histogram.Histogram, *histogram.FloatHistogram, bool) {
	next, ok := s.take(true)
	switch {
	case !ok:
		return 0, nil, nil, false
	case next.H != nil:
		return next.T, next.H.Copy(), nil, true
	default:
		return next.T, nil, next.FH.Copy(), true
	}
}
