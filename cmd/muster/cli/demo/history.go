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
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The demo's history is a generated metric of tenantA, which only the bucket has.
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
	end := time.Now().UnixMilli() / step * step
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
			angle := 2 * math.Pi * float64(t) / float64(24*time.Hour/time.Millisecond)
			celsius := 15 + float64(3*i) + 2*math.Sin(angle) + 4*math.Sin(angle/11)
			app.Append(0, t, math.Round(10*celsius)/10)
			m.MaxTime = t
		}
		if err := w.Add(labels.FromStrings("__name__", historyMetric, "room", room), []chunks.Meta{m}); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(ctx)
}

// checkHistory returns an error unless a node reads every imported sample.
func checkHistory(ctx context.Context, n *fleet.Node) error {
	out, err := n.CLI(ctx, "query", "-t", tenantA, "-o", "json", "sum(count_over_time("+historyMetric+"[1y]))")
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
