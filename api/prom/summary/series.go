package summary

import (
	"unsafe"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/fold"
)

// Series holds the summaries of one series at a time, for each interval of a table.
type Series struct {
	table *Table
	parts []part

	decoder fold.Decoder
	samples []promql.FPoint
}

// NewSeries returns an empty Series for the table's grid and kind.
func (t *Table) NewSeries() *Series {
	return &Series{table: t, parts: make([]part, t.grid.intervals())}
}

// MaxBytes returns an upper bound on the memory of the Series.
func (s *Series) MaxBytes() int64 {
	perPart := int64(unsafe.Sizeof(part{}))
	if s.table.kind == counter {
		perPart += 8 * maxResets
	}
	return int64(len(s.parts))*perPart + 2*int64(cap(s.samples))*int64(unsafe.Sizeof(promql.FPoint{}))
}

// Reset removes all samples.
func (s *Series) Reset() {
	for i := range s.parts {
		s.parts[i] = part{resets: s.parts[i].resets[:0]}
	}
}

// Fold adds the samples of intervals that are still empty. No sample may precede the first window. Fold returns false
// for a histogram, for a value that the kind cannot summarise, and if decoding fails.
func (s *Series) Fold(series *dedup.Series) bool {
	grid, kind := &s.table.grid, s.table.kind
	interval := 0
	p, end := &s.parts[0], grid.end(0)
	for s.decoder.Reset(series); !s.decoder.IsDone(); {
		var err error
		if s.samples, err = s.decoder.Append(s.samples[:0]); err != nil {
			return false
		}
		for _, sample := range s.samples {
			for sample.T >= end {
				interval++
				if interval == len(s.parts) {
					return true
				}
				p, end = &s.parts[interval], grid.end(interval)
			}
			p.exists = true
			if !value.IsStaleNaN(sample.F) && !p.add(kind, sample.T, sample.F) {
				return false
			}
		}
	}
	return true
}

// Reuse adds the reused segments of a row of an older table with the same kind and width of segments. reused has one
// element per segment of the new table. Reuse reports whether these segments have a sample or a stale marker.
func (s *Series) Reuse(old *Table, row int, reused []bool) (found bool) {
	grid := &s.table.grid
	shift := int((old.grid.Segments.Start-grid.Segments.Start)/grid.Segments.Interval) - old.grid.Ends.Count
	var unused part
	for d := old.decoder(row); d.next(); {
		segment := d.interval + shift
		if segment < 0 || segment >= len(reused) || !reused[segment] {
			d.read(&unused)
			continue
		}
		d.read(&s.parts[grid.Ends.Count+segment])
		found = true
	}
	return found
}

// Evaluate appends a function's value at the end of each window to points, for a row of the table. It returns false if
// a value might differ from the engine's. The function must have the table's kind.
func (s *Series) Evaluate(points []promql.FPoint, function string, row int) ([]promql.FPoint, bool) {
	s.Reset()
	for d := s.table.decoder(row); d.next(); {
		d.read(&s.parts[d.interval])
	}
	grid := &s.table.grid
	for i := range grid.Ends.Count {
		from, to := grid.window(i)
		window := Period{grid.start(i), grid.Ends.At(i)}
		v, result := evaluate(function, s.parts[from:to], window)
		if result == unproven {
			return points, false
		}
		if result == proven {
			points = append(points, promql.FPoint{T: window.To, F: v})
		}
	}
	return points, true
}
