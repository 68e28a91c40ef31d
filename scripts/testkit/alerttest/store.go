package alerttest

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// store keeps the samples that the rules can still read.
type store struct {
	ranges   map[string]time.Duration // how far back the rules read, by metric name
	lookback time.Duration
	series   map[string]map[uint64]*promql.Series // by metric name and the hash of the labels
	current  map[string][]*promql.Series          // each source's series in its last call of add
}

func newStore(ranges map[string]time.Duration, lookback time.Duration) *store {
	s := &store{ranges: ranges, lookback: lookback, series: map[string]map[uint64]*promql.Series{}, current: map[string][]*promql.Series{}}
	for name := range ranges {
		s.series[name] = map[uint64]*promql.Series{}
	}
	return s
}

func (s *store) keepsFamily(name string) bool {
	return slices.ContainsFunc([]string{"", "_bucket", "_count", "_sum"}, func(suffix string) bool { return s.series[name+suffix] != nil })
}

// add appends a source's samples, and a stale marker to each series that the source no longer has.
func (s *store) add(source string, now time.Time, samples promql.Vector) {
	at := now.UnixMilli()
	var current []*promql.Series
	for _, sample := range samples {
		byHash, hash := s.series[sample.Metric.Get(model.MetricNameLabel)], sample.Metric.Hash()
		if byHash == nil {
			continue
		}
		if byHash[hash] == nil {
			byHash[hash] = &promql.Series{Metric: sample.Metric}
		}
		series := byHash[hash]
		series.Floats = append(series.Floats, promql.FPoint{T: at, F: sample.F})
		current = append(current, series)
	}
	for _, series := range s.current[source] {
		if series.Floats[len(series.Floats)-1].T < at {
			series.Floats = append(series.Floats, promql.FPoint{T: at, F: math.Float64frombits(value.StaleNaN)})
		}
	}
	s.current[source] = current
}

// truncate drops the samples that no later evaluation reads.
func (s *store) truncate(now time.Time) {
	for name, byHash := range s.series {
		oldest := now.Add(-s.ranges[name] - s.lookback).UnixMilli()
		for hash, series := range byHash {
			first := slices.IndexFunc(series.Floats, func(p promql.FPoint) bool { return p.T >= oldest })
			if first < 0 {
				delete(byHash, hash)
				continue
			}
			series.Floats = series.Floats[first:]
		}
	}
}

// Querier implements storage.Queryable.
func (s *store) Querier(_, _ int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: s.selectSeries}, nil
}

func (s *store) selectSeries(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	name := matchers[slices.IndexFunc(matchers, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel })].Value
	set := &seriesSet{}
	for _, series := range s.series[name] {
		if labels.Selector(matchers).Matches(series.Metric) {
			set.series = append(set.series, promql.NewStorageSeries(*series))
		}
	}
	return set
}

// seriesSet implements storage.SeriesSet for a slice.
type seriesSet struct {
	series []storage.Series
	read   int
}

func (s *seriesSet) Next() bool {
	s.read++
	return s.read <= len(s.series)
}

func (s *seriesSet) At() storage.Series              { return s.series[s.read-1] }
func (*seriesSet) Err() error                        { return nil }
func (*seriesSet) Warnings() annotations.Annotations { return nil }
