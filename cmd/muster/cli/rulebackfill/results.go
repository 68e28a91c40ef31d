package rulebackfill

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
)

// chunkOverheadBytes is about the memory of a chunk beside its data.
const chunkOverheadBytes = 150

// results holds the encoded results of one rule.
type results struct {
	series map[uint64]*resultSeries // by the hash of the labels
	bytes  int64
}

type resultSeries struct {
	labels labels.Labels
	chunks []chunks.Meta
}

func (s *resultSeries) Labels() labels.Labels { return s.labels }
func (s *resultSeries) Iterator(chunks.Iterator) chunks.Iterator {
	return storage.NewListChunkSeriesIterator(s.chunks...)
}

// add encodes samples that are newer than the series' earlier samples.
func (r *results) add(samples promql.Series) error {
	encoded, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(promql.NewStorageSeries(samples)).Iterator(nil))
	if r.series == nil {
		r.series = map[uint64]*resultSeries{}
	}
	hash := samples.Metric.Hash()
	s := cmp.Or(r.series[hash], &resultSeries{labels: samples.Metric})
	r.series[hash] = s
	s.chunks = append(s.chunks, encoded...)
	for _, c := range encoded {
		r.bytes += int64(len(c.Chunk.Bytes())) + chunkOverheadBytes
	}
	return err
}

// selectSeries returns the sorted series that match a selector.
func (r *results) selectSeries(selector []*labels.Matcher) storage.ChunkSeriesSet {
	found := &resultSet{}
	for _, s := range r.series {
		if matches(selector, s.labels) {
			found.left = append(found.left, s)
		}
	}
	slices.SortFunc(found.left, func(a, b *resultSeries) int { return labels.Compare(a.labels, b.labels) })
	return found
}

type resultSet struct {
	at   *resultSeries
	left []*resultSeries
}

func (s *resultSet) Next() bool {
	if len(s.left) == 0 {
		return false
	}
	s.at, s.left = s.left[0], s.left[1:]
	return true
}

func (s *resultSet) At() storage.ChunkSeries         { return s.at }
func (*resultSet) Err() error                        { return nil }
func (*resultSet) Warnings() annotations.Annotations { return nil }
