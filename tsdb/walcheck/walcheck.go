// Package walcheck finds the logged samples that the TSDB's WAL replay may have skipped. Releases up to 0.5.0
// could log such samples in two ways when they evicted series from the head:
//
//   - A write created an evicted series again before its tombstone was logged. The replay takes both series for
//     one, and ignores all samples after the tombstone.
//   - A series with exemplars lost its chunks without a tombstone, and then accepted older samples in order. The
//     replay restores the chunks, and ignores these samples as out of order.
package walcheck

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/muster-metrics/muster/tsdb/manifest"
)

// Sample is a logged sample. It is a float if neither histogram is set.
type Sample struct {
	Labels labels.Labels
	T      int64
	V      float64
	H      *histogram.Histogram
	FH     *histogram.FloatHistogram
}

// series is the state of one label set, which may have several references.
type series struct {
	newestRef chunks.HeadSeriesRef
	newest    int64         // highest timestamp so far
	doubtful  bool          // whether a tombstone has followed the series' next creation
	labels    labels.Labels // empty if the head has the series under newestRef
}

type check struct {
	head    promtsdb.IndexReader
	builder labels.ScratchBuilder
	dec     record.Decoder
	floats  []record.RefSample
	byRef   map[chunks.HeadSeriesRef]*series
	byHash  map[uint64][]*series
	window  int64
	// current has the references whose series record precedes the samples being read. Earlier samples with such a
	// reference belong to a series that a checkpoint has dropped.
	current map[chunks.HeadSeriesRef]*series
	visit   func(Sample) error
	err     error // first error of visit
}

// Run calls visit for each sample that the replay of the newly opened TSDB in dir may have skipped. Most of them
// are ordinary late samples, which the TSDB has. The head accepts no sample in order that is more than window
// milliseconds older than its newest sample. The visit function may append to the TSDB.
func Run(ctx context.Context, dir string, head promtsdb.IndexReader, window int64, visit func(Sample) error) error {
	c := check{
		head: head, window: window, visit: visit, dec: record.NewDecoder(labels.NewSymbolTable(), slog.New(slog.DiscardHandler)),
		byRef: map[chunks.HeadSeriesRef]*series{}, byHash: map[uint64][]*series{},
	}
	wal := filepath.Join(dir, manifest.WALName)
	if err := readLog(ctx, wal, c.readSeries); err != nil {
		return err
	}
	c.byHash = nil
	c.current = map[chunks.HeadSeriesRef]*series{}
	if err := readLog(ctx, wal, c.readSamples); err != nil {
		return err
	}
	c.window = 0 // the WBL's replay accepts samples in any order
	return readLog(ctx, filepath.Join(dir, manifest.WBLName), c.readSamples)
}

// readLog calls read for each record of a log, except in the newest segment, which the TSDB has just created.
func readLog(ctx context.Context, dir string, read func(rec []byte) error) error {
	first, last, err := wlog.Segments(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var ranges []wlog.SegmentRange
	checkpoint, number, err := wlog.LastCheckpoint(dir)
	if err == nil {
		ranges = append(ranges, wlog.SegmentRange{Dir: checkpoint, Last: -1})
		first = number + 1
	} else if !errors.Is(err, record.ErrNotFound) {
		return err
	}
	if first < last {
		ranges = append(ranges, wlog.SegmentRange{Dir: dir, First: first, Last: last - 1})
	}
	segments, err := wlog.NewSegmentsRangeReader(ranges...)
	if err != nil {
		return err
	}
	defer segments.Close()
	r := wlog.NewReader(segments)
	for ctx.Err() == nil && r.Next() {
		if err := read(r.Record()); err != nil {
			return err
		}
	}
	return errors.Join(r.Err(), ctx.Err())
}

func (c *check) readSeries(rec []byte) error {
	switch c.dec.Type(rec) {
	case record.Series:
		all, err := c.dec.Series(rec, nil)
		for _, one := range all {
			s := c.seriesOf(one.Labels)
			s.newestRef = one.Ref
			if c.head.Series(storage.SeriesRef(one.Ref), &c.builder, nil) != nil {
				s.labels = one.Labels
			}
			c.byRef[one.Ref] = s
		}
		return err
	case record.Tombstones:
		all, err := c.dec.Tombstones(rec, nil)
		for _, one := range all {
			ref := chunks.HeadSeriesRef(one.Ref)
			if s := c.byRef[ref]; s != nil && s.newestRef != ref {
				s.doubtful = true
			}
		}
		return err
	}
	return nil
}

func (c *check) seriesOf(ls labels.Labels) *series {
	hash := ls.Hash()
	for _, s := range c.byHash[hash] {
		if labels.Equal(c.labelsOf(s), ls) {
			return s
		}
	}
	s := &series{newest: math.MinInt64}
	c.byHash[hash] = append(c.byHash[hash], s)
	return s
}

func (c *check) labelsOf(s *series) labels.Labels {
	if s.labels.IsEmpty() && c.head.Series(storage.SeriesRef(s.newestRef), &c.builder, nil) == nil {
		return c.builder.Labels()
	}
	return s.labels
}

func (c *check) readSamples(rec []byte) (err error) {
	switch c.dec.Type(rec) {
	case record.Series:
		var all []record.RefSeries
		all, err = c.dec.Series(rec, nil)
		for _, one := range all {
			c.current[one.Ref] = c.byRef[one.Ref]
		}
	case record.Samples, record.SamplesV2:
		c.floats, err = c.dec.Samples(rec, c.floats[:0])
		for _, one := range c.floats {
			c.inspect(one.Ref, Sample{T: one.T, V: one.V})
		}
	case record.HistogramSamples, record.CustomBucketsHistogramSamples, record.HistogramSamplesV2:
		var all []record.RefHistogramSample
		all, err = c.dec.HistogramSamples(rec, nil)
		for _, one := range all {
			c.inspect(one.Ref, Sample{T: one.T, H: one.H})
		}
	case record.FloatHistogramSamples, record.CustomBucketsFloatHistogramSamples, record.FloatHistogramSamplesV2:
		var all []record.RefFloatHistogramSample
		all, err = c.dec.FloatHistogramSamples(rec, nil)
		for _, one := range all {
			c.inspect(one.Ref, Sample{T: one.T, FH: one.FH})
		}
	}
	return errors.Join(err, c.err)
}

// inspect visits a sample if the replay may have skipped it.
func (c *check) inspect(ref chunks.HeadSeriesRef, sample Sample) {
	s := c.current[ref]
	if s == nil || c.err != nil {
		return
	}
	late := sample.T < s.newest && s.newest-sample.T <= c.window
	s.newest = max(s.newest, sample.T)
	if late || s.doubtful {
		sample.Labels = c.labelsOf(s)
		c.err = c.visit(sample)
	}
}
