package packed

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"path/filepath"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/indexfile"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// BytesPerSample returns each metric's bytes in the chunk file per sample, for the block's last eight hours. A shared
// column is divided equally among its spans. It decodes no samples.
func (b *Block) BytesPerSample(ctx context.Context) (map[string]float64, error) {
	file, err := indexfile.Open(filepath.Join(b.dir, "index"), math.MaxInt32)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	names, err := b.index.LabelValues(ctx, model.MetricNameLabel, nil)
	if err != nil {
		return nil, err
	}
	sizes := make([]metricSize, len(names))
	users := map[uint64]uint32{} // the number of spans, by their column's reference
	var throttle pace.Throttle
	for i, name := range names {
		if sizes[i], err = b.measure(ctx, file, name, &throttle); err != nil {
			return nil, err
		}
		for _, ref := range sizes[i].columns {
			users[ref]++
		}
	}
	perSample := make(map[string]float64, len(names))
	for i, size := range sizes {
		bytes := float64(size.bytes)
		for _, ref := range size.columns {
			length, _ := binary.Uvarint(b.records[min(ref, uint64(len(b.records))):]) // verifying it would read the whole file
			bytes += float64(recordBytes(int(length))) / float64(users[ref])
		}
		perSample[strings.Clone(names[i])] = bytes / float64(max(size.samples, 1))
	}
	return perSample, nil
}

// metricSize sums up the spans and chunks of a metric.
type metricSize struct {
	bytes, samples int64    // bytes excludes the columns
	columns        []uint64 // one reference for each use
}

// measure sums up a metric's index entries that end in the block's last window.
func (b *Block) measure(ctx context.Context, file *indexfile.File, name string, throttle *pace.Throttle) (size metricSize, _ error) {
	series, err := b.index.Postings(ctx, model.MetricNameLabel, name)
	if err != nil {
		return size, err
	}
	var entries []chunks.Meta
	for ctx.Err() == nil && series.Next() {
		throttle.Wait()
		if err := file.Chunks(series.At(), &entries); err != nil {
			return size, err
		}
		for _, entry := range entries {
			if entry.MaxTime < b.meta.MaxTime-windowMs {
				continue
			}
			if err := size.add(b.records, uint64(entry.Ref)); err != nil {
				return size, err
			}
		}
	}
	return size, cmp.Or(ctx.Err(), series.Err())
}

func (s *metricSize) add(all records, ref uint64) error {
	e, data, err := all.read(ref)
	if err != nil {
		return err
	}
	s.bytes += recordBytes(len(data))
	if e != encStoredSpan {
		c, err := chunkenc.FromData(e, data)
		if err == nil {
			s.samples += int64(c.NumSamples())
		}
		return err
	}
	span, err := parseStoredSpan(data)
	s.samples += int64(span.samples)
	s.columns = append(s.columns, span.times)
	if span.values != 0 {
		s.columns = append(s.columns, span.values)
	}
	return err
}
