// Package rulebackfill evaluates recording rules for a past time range, compares the stored results with them, and writes the
// missing results as blocks.
//
// The rules run in this process, on raw samples from remote reads, because the query API's JSON cannot represent
// native histograms exactly. A rule thus also reads the results that earlier rules have not imported yet. Results have the
// timestamps that the cluster gives to their group, and end before the first time that the cluster will still evaluate.
//
// A rule's parents are the rules whose results it may read. Its siblings are the rules that may record the same series.
package rulebackfill

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// blockMs is the length of a block, unless its results exceed maxUnwrittenBytes of memory.
	blockMs           = state.Day
	maxUnwrittenBytes = 64 << 20
	// maxSamples limits the samples that one query holds. Each takes 16 bytes.
	maxSamples = 10_000_000
)

// Options describes a backfill. All fields but Expired and OldestMs are required.
type Options struct {
	Client *remote.Client
	// Groups returns the state of the tenant's groups, and a cluster time from before its request.
	Groups func(context.Context) (all []rules.GroupSummary, askedMs int64, err error)
	// Rules is a result of Plan.
	Rules []*Rule
	// Dir is an empty directory for the blocks.
	Dir string
	// StartMs and EndMs are inclusive. NowMs is the cluster time.
	StartMs, EndMs, NowMs int64
	Expired               Expired
	// OldestMs is a result of OldestPossible.
	OldestMs int64
	// Notef reports progress.
	Notef func(format string, args ...any)

	unwrittenLimit int64 // replaces maxUnwrittenBytes in tests
}

// A run is the state of Run.
type run struct {
	Options
	engine *promql.Engine
	inputs *inputs
	// namesakes holds the current day's series of the rules with siblings, by name.
	namesakes map[string]*namesakes
}

// Run writes the missing results to the directory, and returns an Outcome for each rule. It fails if an input is incomplete,
// or with a RefusedError or an ExpiredError.
func Run(ctx context.Context, o Options) ([]Outcome, error) {
	if err := o.checkInputs(ctx); err != nil {
		return nil, err
	}
	if err := o.checkFixedTimes(); err != nil {
		return nil, err
	}
	if err := o.checkAlerts(ctx); err != nil {
		return nil, err
	}
	ends, err := o.findEnds(ctx)
	if err != nil {
		return nil, err
	}
	spool, err := remote.NewSpool(o.Dir)
	if err != nil {
		return nil, err
	}
	defer spool.Close()
	engine := promql.NewEngine(promql.EngineOpts{
		MaxSamples: maxSamples, Timeout: 24 * time.Hour, Parser: expressions, EnableAtModifier: true, EnableNegativeOffset: true, EnablePerStepStats: true,
		NoStepSubqueryIntervalFn: func(int64) int64 { return estimate.DefaultSubqueryStep.Milliseconds() },
	})
	defer engine.Close()
	b := &run{Options: o, engine: engine, inputs: &inputs{client: o.Client, spool: spool, readers: map[string]*remote.Reader{}}}
	for i, r := range o.Rules {
		b.inputs.recorders = append(b.inputs.recorders, newRecorder(b, i, ends[r]))
	}
	first, last := o.StartMs/blockMs, min(o.EndMs, o.NowMs)/blockMs
	for day := first; day <= last; day++ {
		samples, err := b.recordDay(ctx, max(day*blockMs, o.StartMs), (day+1)*blockMs-1)
		if err != nil {
			return nil, err
		}
		o.Notef("evaluated day %d/%d, %s: %d new samples\n", day-first+1, last-first+1, time.UnixMilli(day*blockMs).UTC().Format(time.DateOnly), samples)
	}
	var all []Outcome
	for _, r := range b.inputs.recorders {
		r.outcome.Different, r.outcome.Outdated = r.differences.finish()
		if r.outcome.Outdated.Count+r.outcome.Conflicts.Count > 0 {
			if r.outcome.replaceableMs, err = o.firstReplaceable(ctx, r.Name()); err != nil {
				return nil, err
			}
		}
		all = append(all, r.outcome)
	}
	return all, nil
}

// Recheck returns an error if the results of Run must not be imported: inputs have expired meanwhile, or the cluster may now
// evaluate their times. o.NowMs and o.Expired must be current, and the latter has no margin.
func (o Options) Recheck(ctx context.Context, outcomes []Outcome) error {
	if err := o.checkInputs(ctx); err != nil {
		return err
	}
	return o.checkEnds(ctx, outcomes)
}

// recordDay evaluates all rules in an inclusive time range, writes their new results, and returns their number.
func (b *run) recordDay(ctx context.Context, mint, maxt int64) (samples int64, _ error) {
	b.namesakes = map[string]*namesakes{}
	for _, r := range b.inputs.recorders {
		before := r.outcome.Samples
		if err := r.record(ctx, mint, maxt); err != nil {
			return 0, aboutRule(r.Rule, err)
		}
		samples += r.outcome.Samples - before
	}
	return samples, b.writeBlock(ctx)
}

// aboutRule adds a rule's name to an error that names no rule.
func aboutRule(r *Rule, err error) error {
	if errors.As(err, new(*RefusedError)) {
		return err
	}
	return fmt.Errorf("rule %s: %w", state.Quote(r.Name()), err)
}

func (b *run) unwrittenBytes() (bytes int64) {
	for _, r := range b.inputs.recorders {
		bytes += r.unwritten.bytes
	}
	return bytes
}

// writeBlock moves the results in memory to a block, if there are any.
func (b *run) writeBlock(ctx context.Context) error {
	bytes := b.unwrittenBytes()
	if bytes == 0 {
		return nil
	}
	var sets []storage.ChunkSeriesSet
	for _, r := range b.inputs.recorders {
		sets = append(sets, r.unwritten.selectSeries(nil))
		r.unwritten = results{}
	}
	id := ulid.Make()
	dir := filepath.Join(b.Dir, id.String())
	meta, err := blockdir.WriteSeries(ctx, dir, id, remote.Merge(sets), 2*bytes)
	if err != nil {
		_ = os.RemoveAll(dir)
		return fmt.Errorf("write a block of results: %w", err)
	}
	b.inputs.blocks = append(b.inputs.blocks, blockdir.Block{BlockMeta: meta, Dir: dir})
	return nil
}
