package apitest

import (
	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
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

// WriteBlock stores a series of integer histograms as a block, each in its own chunk. Unlike Write, it accepts
// histograms that only earlier releases accepted.
func (n *Node) WriteBlock(key tsdb.Key, s Series) {
	n.t.Helper()
	var metas []chunks.Meta
	for _, one := range s.Samples {
		c := chunkenc.NewHistogramChunk()
		app, _ := c.Appender() // an empty chunk has no errors
		_, _, _, err := app.AppendHistogram(nil, 0, one.T, one.H.Copy(), true)
		require.NoError(n.t, err)
		metas = append(metas, chunks.Meta{MinTime: one.T, MaxTime: one.T, Chunk: c})
	}
	require.NoError(n.t, n.DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 1<<20)
		require.NoError(n.t, err)
		defer w.Close()
		require.NoError(n.t, w.Add(s.Labels, metas))
		return w.Finish(n.t.Context())
	}))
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
