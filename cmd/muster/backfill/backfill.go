// Package backfill evaluates recording rules for a past time range, and writes the missing results as blocks.
//
// The rules run in this process, on raw samples from remote reads, because the query API's JSON cannot represent
// native histograms exactly. A rule thus also reads the results that earlier rules have not imported yet. Results have the
// timestamps that the cluster gives to their group.
package backfill

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// blockMs is the length of a block, whose results stay in memory until it is written.
	blockMs = state.Day
	// maxSamples limits the samples that one evaluation holds. Each takes 16 bytes.
	maxSamples = 10_000_000
)

// Options describes a backfill. All fields but Expired are required.
type Options struct {
	Client *remote.Client
	// Rules is a result of Plan.
	Rules []*Rule
	// Dir is an empty directory for the blocks.
	Dir string
	// StartMs and EndMs are inclusive. No result is newer than the cluster's own results at NowMs.
	StartMs, EndMs, NowMs int64
	Expired               Expired
	// Notef reports progress.
	Notef func(format string, args ...any)
}

// Outcome describes the backfill of one rule.
type Outcome struct {
	Rule      string `json:"rule"`
	Namespace string `json:"namespace"`
	Group     string `json:"group"`
	// Filled, Present, Empty and Failed count the evaluation times that got results, had results, have none, and had an error.
	Filled  int `json:"filled_times"`
	Present int `json:"present_times"`
	Empty   int `json:"empty_times"`
	Failed  int `json:"failed_times"`
	// Samples includes stale markers.
	Samples int64 `json:"samples"`
	// Error describes the first failed evaluation.
	Error string `json:"error,omitempty"`
}

// Run writes the missing results to the directory, and returns an Outcome for each rule. It fails if an input is incomplete.
func Run(ctx context.Context, o Options) ([]Outcome, error) {
	if err := o.checkInputs(ctx); err != nil {
		return nil, err
	}
	spool, err := remote.NewSpool(o.Dir)
	if err != nil {
		return nil, err
	}
	defer spool.Close()
	from := &inputs{client: o.Client, spool: spool, readers: map[string]*remote.Reader{}}
	engine := promql.NewEngine(promql.EngineOpts{
		MaxSamples: maxSamples, Timeout: 24 * time.Hour, Parser: expressions, EnableAtModifier: true, EnableNegativeOffset: true,
		NoStepSubqueryIntervalFn: func(int64) int64 { return estimate.DefaultSubqueryStep.Milliseconds() },
	})
	defer engine.Close()
	for _, r := range o.Rules {
		from.recorders = append(from.recorders, newRecorder(r, engine, from, o.Expired))
	}
	first, last := o.StartMs/blockMs, min(o.EndMs, o.NowMs)/blockMs
	for day := first; day <= last; day++ {
		samples, err := o.recordBlock(ctx, from, max(day*blockMs, o.StartMs), min((day+1)*blockMs-1, o.EndMs))
		if err != nil {
			return nil, err
		}
		o.Notef("evaluated day %d/%d, %s: %d new samples\n", day-first+1, last-first+1, time.UnixMilli(day*blockMs).UTC().Format(time.DateOnly), samples)
	}
	var all []Outcome
	for _, r := range from.recorders {
		all = append(all, r.outcome)
	}
	return all, nil
}

// recordBlock evaluates all rules in an inclusive time range, writes their new results as a block, and returns their number.
func (o Options) recordBlock(ctx context.Context, from *inputs, mint, maxt int64) (uint64, error) {
	var sets []storage.ChunkSeriesSet
	var bytes int64
	for _, r := range from.recorders {
		if err := r.record(ctx, mint, min(maxt, o.NowMs-r.group.QueryOffset().Milliseconds())); err != nil {
			return 0, fmt.Errorf("rule %s: %w", state.Quote(r.Name()), err)
		}
		sets = append(sets, r.unwritten.selectSeries(nil))
		bytes += r.unwritten.bytes
	}
	if bytes == 0 {
		return 0, nil
	}
	id := ulid.Make()
	dir := filepath.Join(o.Dir, id.String())
	meta, err := blockdir.WriteSeries(ctx, dir, id, remote.Merge(sets), 2*bytes)
	if err != nil {
		_ = os.RemoveAll(dir)
		return 0, fmt.Errorf("write a block of results: %w", err)
	}
	from.blocks = append(from.blocks, blockdir.Block{BlockMeta: meta, Dir: dir})
	for _, r := range from.recorders {
		r.unwritten = results{}
	}
	return meta.Stats.NumSamples, nil
}
