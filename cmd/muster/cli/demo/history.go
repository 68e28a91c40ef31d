package demo

import (
	"context"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The demo's history is a generated metric of tenantA. Only the bucket has its past, and the tenant's writer continues it.
const (
	historyMetric = "demo_temperature_celsius"
	historyStep   = 4 * time.Minute
	// historyBlock is the time range of an imported block.
	historyBlock  = 48 * time.Hour
	historyLength = 30 * 24 * time.Hour
)

var historyRooms = []string{"attic", "cellar", "kitchen"}

// importHistory imports a month of samples, and waits until all nodes can query them.
func (d *demo) importHistory(ctx context.Context) error {
	dir := filepath.Join(d.dir, "import")
	step, width := historyStep.Milliseconds(), historyBlock.Milliseconds()
	end := d.historyEnd.UnixMilli() + step
	for from := end - historyLength.Milliseconds(); from < end; {
		to := min((from/width+1)*width, end)
		id := ulid.Make()
		_, err := blockdir.Write(filepath.Join(dir, id.String()), id, func(dir string) (promtsdb.BlockMeta, error) {
			return writeTemperatures(ctx, dir, from, to)
		})
		if err != nil {
			return err
		}
		from = to
	}
	_, err := d.fleet.Nodes[0].CLI(ctx, "bucket", "import", "--tenant", tenantA, dir)
	return err
}

// temperature returns the value for an index of historyRooms at a time in Unix milliseconds.
func temperature(room int, t int64) float64 {
	angle := 2 * math.Pi * float64(t) / float64(24*time.Hour/time.Millisecond)
	celsius := 15 + float64(3*room) + 2*math.Sin(angle) + 4*math.Sin(angle/11)
	return math.Round(10*celsius) / 10
}

// currentTemperatures returns the samples that continue the history.
func currentTemperatures(now time.Time) (all []prompb.TimeSeries) {
	for i, room := range historyRooms {
		metric := model.Metric{model.MetricNameLabel: historyMetric, "room": model.LabelValue(room)}
		all = append(all, seriesOf(&model.Sample{Metric: metric, Value: model.SampleValue(temperature(i, now.UnixMilli()))}, now))
	}
	return all
}

// writeTemperatures writes a block for the times [from, to) in Unix milliseconds.
func writeTemperatures(ctx context.Context, dir string, from, to int64) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, 1<<20)
	if err != nil {
		return promtsdb.BlockMeta{}, err
	}
	defer w.Close()
	for i, room := range historyRooms {
		m := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: from}
		app, err := m.Chunk.Appender()
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		for t := from; t < to; t += historyStep.Milliseconds() {
			app.Append(0, t, temperature(i, t))
			m.MaxTime = t
		}
		if err := w.Add(labels.FromStrings("__name__", historyMetric, "room", room), []chunks.Meta{m}); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(ctx)
}

// checkHistory returns an error unless a node reads every imported sample.
func (d *demo) checkHistory(ctx context.Context, n *fleet.Node) error {
	query := fmt.Sprintf("sum(count_over_time(%s[1y] @ %d))", historyMetric, d.historyEnd.Unix())
	out, err := n.CLI(ctx, "query", "-t", tenantA, "-o", "json", query)
	if err != nil {
		return err
	}
	got, err := fleet.Results(out)
	want := float64(len(historyRooms) * int(historyLength/historyStep))
	if err == nil && (len(got) != 1 || !slices.Equal(slices.Collect(maps.Values(got[0].Values)), []float64{want})) {
		return fmt.Errorf("got %s, want %.0f samples", out, want)
	}
	return err
}
