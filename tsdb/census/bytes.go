package census

import (
	"cmp"
	"context"
	"math"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/tsdb/pace"
)

// MetricSize is the size of one metric in a time range.
type MetricSize struct {
	Name            string
	Series, Samples int64
	// Bytes is the size in a plain block's chunk files.
	Bytes int64
	// PackedBytes is the expected size in a packed block. It is 0 if no block with the metric is packed.
	PackedBytes int64 `json:",omitempty"`
	// Classes has a bit for each class of its series.
	Classes uint64
	// ClassBytes divides Bytes by class, up to the highest class that occurs. It is not sent to other members.
	ClassBytes []int64 `json:"-"`
}

// Sizes holds the sizes of the metrics in a time range.
type Sizes struct {
	Metrics []MetricSize
	// MinTime and MaxTime are the first and the last timestamp of the counted chunks.
	MinTime, MaxTime int64
}

// A Classifier returns a series' class, from 0 to 63, and whether to count the series.
type Classifier func(labels.Labels) (class int, counts bool)

// MeasureMetrics sums up the chunks that start in the inclusive range of hints. It selects one metric at a time, because
// a select holds all its series in memory.
func MeasureMetrics(ctx context.Context, q storage.ChunkQuerier, hints storage.SelectHints, classify Classifier) (Sizes, error) {
	m := measurement{hints: hints, classify: classify, Sizes: Sizes{MinTime: math.MaxInt64, MaxTime: math.MinInt64}}
	names, _, err := q.LabelValues(ctx, model.MetricNameLabel, nil)
	for i := 0; i < len(names) && err == nil; i++ {
		err = m.addMetric(ctx, q, strings.Clone(names[i]))
	}
	return m.Sizes, err
}

type measurement struct {
	Sizes
	hints    storage.SelectHints
	classify Classifier
	throttle pace.Throttle
	chunks   chunks.Iterator
}

func (m *measurement) addMetric(ctx context.Context, q storage.ChunkQuerier, name string) error {
	size := MetricSize{Name: name}
	all := q.Select(ctx, false, &m.hints, &labels.Matcher{Type: labels.MatchEqual, Name: model.MetricNameLabel, Value: name})
	for ctx.Err() == nil && all.Next() {
		m.throttle.Wait()
		class, counts := m.classify(all.At().Labels())
		if !counts {
			continue
		}
		before := size
		for m.chunks = all.At().Iterator(m.chunks); m.chunks.Next(); {
			m.addChunk(&size, m.chunks.At())
		}
		if err := m.chunks.Err(); err != nil {
			return err
		}
		if size.Samples > before.Samples {
			size.Series++
			size.Classes |= 1 << class
			for len(size.ClassBytes) <= class {
				size.ClassBytes = append(size.ClassBytes, 0)
			}
			size.ClassBytes[class] += size.Bytes - before.Bytes
		}
	}
	if size.Series > 0 {
		m.Metrics = append(m.Metrics, size)
	}
	return cmp.Or(ctx.Err(), all.Err())
}

func (m *measurement) addChunk(size *MetricSize, c chunks.Meta) {
	if c.MinTime < m.hints.Start || c.MinTime > m.hints.End {
		return
	}
	if c.MaxTime == math.MaxInt64 { // the chunk is open
		for it := c.Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
			c.MaxTime = it.AtT()
		}
	}
	length := len(c.Chunk.Bytes())
	size.Bytes += int64(protowire.SizeBytes(length) + chunks.ChunkEncodingSize + chunks.CRCSize)
	size.Samples += int64(c.Chunk.NumSamples())
	m.MinTime = min(m.MinTime, c.MinTime)
	m.MaxTime = max(m.MaxTime, c.MaxTime)
}
