package packed

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// The reference of a restored chunk has its span's offset in the low bits, and its number in the span, from 1, above them.
const (
	placeShift = 48
	maxOffset  = 1<<placeShift - 1
)

// A chunkIndex lists the original chunks of the spans in its view's range.
type chunkIndex struct {
	promtsdb.IndexReader
	view view
}

func (x chunkIndex) Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if err := x.IndexReader.Series(ref, builder, metas); err != nil || metas == nil {
		return err
	}
	v, stored, all := x.view, *metas, *metas
	for _, entry := range stored {
		if !entry.OverlapsClosedInterval(v.mint, v.maxt) {
			continue
		}
		var err error
		if all, err = v.appendChunks(all, entry); err != nil {
			return err
		}
	}
	*metas = slices.Delete(all, 0, len(stored))
	return nil
}

// appendChunks appends the original chunks of an entry that overlap the view's range.
func (v view) appendChunks(all []chunks.Meta, entry chunks.Meta) ([]chunks.Meta, error) {
	e, record, err := v.records.read(uint64(entry.Ref))
	if err != nil || e != encStoredSpan {
		return append(all, entry), err
	}
	span, err := parseStoredSpan(record)
	if err != nil {
		return nil, err
	}
	column, err := v.records.column(span.times)
	if err != nil {
		return nil, err
	}
	d := decoders.Get().(*Decoder)
	defer decoders.Put(d)
	if err := d.readGrid(column); err != nil {
		return nil, err
	}
	d.fillTimes(0, d.samples)
	times := d.times
	for i, count := range d.counts {
		m := chunks.Meta{Ref: entry.Ref | chunks.ChunkRef(i+1)<<placeShift, MinTime: times[0], MaxTime: times[count-1]}
		if m.OverlapsClosedInterval(v.mint, v.maxt) {
			all = append(all, m)
		}
		times = times[count:]
	}
	return all, nil
}

// A storedIndex adds the lookups with matchers, which Prometheus has only for the blocks that it opens.
type storedIndex struct {
	*index.Reader
	end func()
}

func (x storedIndex) Close() error {
	x.end()
	return nil
}

func (x storedIndex) LabelNames(ctx context.Context, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) == 0 {
		return x.Reader.LabelNames(ctx)
	}
	series, err := promtsdb.PostingsForMatchers(ctx, x.Reader, ms...)
	if err != nil {
		return nil, err
	}
	return x.LabelNamesFor(ctx, series)
}

func (x storedIndex) SortedLabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	values, err := x.LabelValues(ctx, name, hints, ms...)
	slices.Sort(values)
	return values, err
}

func (x storedIndex) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) (found []string, _ error) {
	if len(ms) == 0 {
		return x.Reader.LabelValues(ctx, name, hints)
	}
	values, err := x.Reader.LabelValues(ctx, name, nil)
	if err != nil {
		return nil, err
	}
	candidates := make([]index.Postings, len(values))
	for i, value := range values {
		if candidates[i], err = x.Postings(ctx, name, value); err != nil {
			return nil, err
		}
	}
	series, err := promtsdb.PostingsForMatchers(ctx, x.Reader, ms...)
	if err != nil {
		return nil, err
	}
	matching, err := index.FindIntersectingPostings(series, candidates)
	for _, i := range matching {
		found = append(found, values[i])
	}
	found, _ = hints.ApplyLimit(found)
	return found, err
}
