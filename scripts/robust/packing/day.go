package packing

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	dayLength    = 24 * time.Hour
	blockLength  = 2 * time.Hour
	chunkSamples = 120
	segmentBytes = 64 << 20 // as in a node's blocks
)

// totals holds the number and the sum of samples. Values are integers, so that a query's sum is exact.
type totals struct{ count, sum int64 }

func (t *totals) add(value int64) {
	t.count++
	t.sum += value
}

// oldDay generates the samples of a day that is due for packing.
type oldDay struct {
	begin, end time.Time
	interval   time.Duration
	random     *rand.Rand
	series     []oldSeries        // in label order
	written    [load.Names]totals // by metric
}

type oldSeries struct {
	number int
	labels labels.Labels
	value  int64
}

func newOldDay(c Config, seed uint64) *oldDay {
	end := time.Now().Truncate(dayLength).Add(-2 * dayLength)
	d := &oldDay{begin: end.Add(-dayLength), end: end, interval: c.Interval, random: rand.New(rand.NewPCG(seed, 0))}
	for number := range c.Series {
		var b labels.ScratchBuilder
		for _, l := range load.SeriesLabels(number, labelCount) {
			b.Add(l.Name, l.Value)
		}
		d.series = append(d.series, oldSeries{number: number, labels: b.Labels(), value: d.random.Int64N(1e6)})
	}
	slices.SortFunc(d.series, func(a, b oldSeries) int { return labels.Compare(a.labels, b.labels) })
	return d
}

// advance sets the next value of a series. A quarter of the series each are constants, rare counters, busy counters and gauges.
func (d *oldDay) advance(s *oldSeries) {
	switch s.number % 4 {
	case 1:
		s.value += d.random.Int64N(16) / 15
	case 2:
		s.value += d.random.Int64N(200)
	case 3:
		s.value += d.random.Int64N(2001) - 1000
	}
}

// write writes the day into a tenant's archive, as plain blocks.
func (d *oldDay) write(ctx context.Context, archive string) error {
	if err := os.MkdirAll(archive, 0o700); err != nil {
		return err
	}
	for begin := d.begin; begin.Before(d.end); begin = begin.Add(blockLength) {
		mint, maxt := begin.UnixMilli(), begin.Add(blockLength).UnixMilli()
		id := ulid.MustNewDefault(time.UnixMilli(maxt))
		dir := filepath.Join(archive, fmt.Sprintf("%s.%d.%d", id, mint, maxt))
		_, err := blockdir.Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) { return d.writeBlock(ctx, dir, mint, maxt) })
		if err != nil {
			return fmt.Errorf("write block %s: %w", dir, err)
		}
	}
	return nil
}

func (d *oldDay) writeBlock(ctx context.Context, dir string, mint, maxt int64) (meta promtsdb.BlockMeta, err error) {
	w, err := blockdir.NewWriter(dir, segmentBytes)
	if err != nil {
		return meta, err
	}
	defer w.Close()
	for i := range d.series {
		metas, err := d.chunksOf(&d.series[i], mint, maxt)
		if err != nil {
			return meta, err
		}
		if err := w.Add(d.series[i].labels, metas); err != nil {
			return meta, err
		}
	}
	meta, err = w.Finish(ctx)
	meta.MinTime, meta.MaxTime = mint, maxt
	return meta, err
}

// chunksOf generates the samples of a series in [mint, maxt). Each target is scraped at its own offset.
func (d *oldDay) chunksOf(s *oldSeries, mint, maxt int64) (all []chunks.Meta, _ error) {
	const offsetStep = 7919 // a prime, in milliseconds
	interval := d.interval.Milliseconds()
	written := &d.written[s.number%load.Names]
	at := mint + int64(s.number/load.Names)*offsetStep%interval
	for at < maxt {
		meta := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: at}
		app, err := meta.Chunk.Appender()
		if err != nil {
			return nil, err
		}
		for end := min(maxt, at+chunkSamples*interval); at < end; at += interval {
			d.advance(s)
			app.Append(0, at, float64(s.value))
			written.add(s.value)
			meta.MaxTime = at
		}
		all = append(all, meta)
	}
	return all, nil
}
