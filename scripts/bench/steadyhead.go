package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/steady"
)

const (
	headSeries  = 200_000
	headHistory = 160 * time.Minute
	// tightBudget just fits headSeries: the node uses over nine tenths of the memory at which it refuses writes.
	tightBudget = 420 << 20
	// millionLimit is the kernel's memory limit for a million series.
	millionLimit = 3e9

	// These phases precede the compaction.
	writesPhase, warmUpPhase, queriesPhase = time.Minute, time.Minute, 2 * time.Minute
	// compactionTail lets a system finish the work that follows its compaction.
	compactionTail = 30 * time.Second
	lateRange      = 8 * time.Minute
)

// headRun takes single nodes through a restart, queries, a compaction and late samples.
type headRun struct {
	steadyGroup
	nodes []*singleNode // the first one's data is copied to the others
	load  steady.Load
	// slack is the time that the nodes get to restart.
	slack     time.Duration
	hasLimits bool

	first, live time.Time // of the history and of the live samples
	compaction  time.Time
}

func measureHead(ctx context.Context, o options) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := headRun{load: steady.Load{Series: cmp.Or(o.steadySeries, headSeries)}, hasLimits: o.steadySeries == 0}
	r.slack = 20*time.Second + 150*time.Second*time.Duration(r.load.Series)/headSeries
	for _, m := range o.musters() {
		r.addNode(newMusterNode(ctx, m, nil))
	}
	if r.hasLimits {
		r.addNode(newMusterNode(ctx, o.withBinary(fmt.Sprintf("budget %d MiB", tightBudget>>20), o.binary), nil, fmt.Sprintf("--memory-budget=%dMiB", tightBudget>>20)))
	}
	if o.prometheus != "" {
		r.addNode(newPrometheusNode(ctx, o))
	}
	if o.victoriaMetrics != "" {
		r.addNode(newVictoriaMetricsNode(ctx, o))
	}
	if o.baseline != "" { // only the baseline's files are sure to open in both binaries
		r.nodes[0], r.nodes[1] = r.nodes[1], r.nodes[0]
	}
	return r.run(ctx)
}

func measureMillion(ctx context.Context, o options) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit, err := steady.NewMemoryLimit(millionLimit)
	if err != nil {
		return err
	}
	r := headRun{load: steady.Load{Series: cmp.Or(o.steadySeries, 1_000_000)}}
	r.slack = 20*time.Second + 5*time.Minute*time.Duration(r.load.Series)/1_000_000
	r.addNode(newMusterNode(ctx, o.musters()[0], limit.Prefix()))
	return errors.Join(r.run(ctx), limit.Close())
}

func (r *headRun) addNode(n *singleNode) {
	r.nodes = append(r.nodes, n)
	r.add(n.steadySystem)
}

func (r *headRun) limit(l steady.Limit) steady.Limit {
	if !r.hasLimits {
		return steady.Limit{}
	}
	return l
}

// run prints the figures that it has measured even if a step fails.
func (r *headRun) run(ctx context.Context) (err error) {
	defer r.stop()
	defer func() {
		fmt.Printf("\none node, %d series\n\n", r.load.Series)
		err = errors.Join(err, r.report.Print(os.Stdout))
	}()
	if err := r.fill(ctx); err != nil {
		return err
	}
	if err := r.restart(ctx); err != nil {
		return err
	}
	if err := r.runLive(ctx); err != nil {
		return err
	}
	refusals := r.addRetries("current samples: retries")
	progress("sending late samples")
	late := steady.Scrapes{From: r.live.Add(-lateRange - time.Minute + steady.Interval/2), Every: steady.Interval, Count: int(lateRange / steady.Interval), Batch: 4}
	r.nextPhase()
	if err := r.send(ctx, r.load, late); err != nil {
		return errors.Join(refusals, err)
	}
	r.addPeaks("late samples", r.nextPhase(), steady.Limit{}, steady.Limit{})
	_ = r.addRetries("late samples: retries") // a node may refuse late samples while it compacts others
	return errors.Join(refusals, r.countSamples(ctx))
}

// fill gives all nodes their history, and stops them.
func (r *headRun) fill(ctx context.Context) error {
	r.first = time.Now().Add(-headHistory).Truncate(steady.Interval)
	r.load.Epoch = r.first
	for i, n := range r.nodes {
		if i > 0 && n.copyFrom != nil {
			if err := n.copyFrom(r.nodes[0]); err != nil {
				return err
			}
			continue
		}
		progress("filling %s", n.receiver.Name)
		if err := n.start(ctx, 24*time.Hour); err != nil {
			return err
		}
		scrapes := steady.Scrapes{From: r.first, Every: steady.Interval, Count: int(headHistory / steady.Interval), Batch: 20}
		if n.copyFrom == nil {
			scrapes = steady.Scrapes{From: r.first, Every: 5 * time.Minute, Count: int(headHistory / (5 * time.Minute)), Batch: 1}
		}
		if err := r.load.Send(ctx, scrapes, n.currentReceiver()); err != nil {
			return err
		}
		if err := n.shutDown(); err != nil {
			return fmt.Errorf("stop %s: %w", n.receiver.Name, err)
		}
		n.receiver.Retries.Store(0)
	}
	return nil
}

// restart starts all nodes at once, and waits until they return their history.
func (r *headRun) restart(ctx context.Context) error {
	progress("restarting")
	r.compaction = time.Now().Add(r.slack + writesPhase + warmUpPhase + queriesPhase)
	phases := map[*steadySystem]*steady.Phase{}
	var work errgroup.Group // the processes end with ctx
	for _, n := range r.nodes {
		phase := new(steady.Phase)
		phases[n.steadySystem] = phase
		work.Go(func() error {
			block, err := n.blockDuration(r.first, r.compaction)
			if err != nil {
				return err
			}
			n.meter.Next()
			if err := n.start(ctx, block); err != nil {
				return err
			}
			err = fleet.AwaitWithin(ctx, r.slack, 500*time.Millisecond, func(ctx context.Context) error {
				found, err := n.sum(ctx, url.Values{"query": {"count(node_filesystem_0_bytes)"}, "time": {fmt.Sprint(r.first.Add(11 * time.Minute).Unix())}})
				if err != nil || found == 0 {
					return errors.Join(fmt.Errorf("%s does not return its history: the machine may be too busy", n.receiver.Name), err)
				}
				return nil
			})
			*phase = n.meter.Next()
			return err
		})
	}
	if err := work.Wait(); err != nil {
		return err
	}
	var ordered []steady.Phase
	for _, s := range r.systems {
		ordered = append(ordered, *phases[s])
	}
	r.addPeaks("restart", ordered, steady.Limit{}, r.limit(steady.Limit{Ratio: 1.3}))
	return nil
}

// runLive sends current samples and queries until all nodes have compacted their heads.
func (r *headRun) runLive(ctx context.Context) error {
	r.live = time.Now().Truncate(steady.Interval).Add(steady.Interval)
	done := make(chan struct{})
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error {
		return r.send(ctx, r.load, steady.Scrapes{From: r.live, Every: steady.Interval, Count: int(time.Hour / steady.Interval), Batch: 1, Live: true, Stop: done})
	})
	for _, n := range r.nodes {
		work.Go(func() error { return n.query(ctx, r.compaction.Add(-warmUpPhase-queriesPhase), done) })
	}
	work.Go(func() error {
		defer close(done)
		return r.measureLive(ctx)
	})
	return work.Wait()
}

func (r *headRun) measureLive(ctx context.Context) error {
	writes, err := r.measure(ctx, time.Until(r.compaction.Add(-writesPhase-warmUpPhase-queriesPhase)), writesPhase)
	if err != nil {
		return err
	}
	r.addMeans("writes", writes, steady.Limit{}, steady.Limit{})
	progress("querying")
	queries, err := r.measure(ctx, time.Until(r.compaction.Add(-queriesPhase-time.Second)), queriesPhase)
	if err != nil {
		return err
	}
	r.addMeans("beside queries", queries, r.limit(steady.Limit{Max: 450}), r.limit(steady.Limit{Ratio: 1.25}))
	progress("compacting")
	for _, n := range r.nodes {
		if err := fleet.AwaitWithin(ctx, 20*time.Minute, 5*time.Second, n.checkCompacted); err != nil {
			return fmt.Errorf("%s: %w", n.receiver.Name, err)
		}
	}
	if err := fleet.Rest(ctx, compactionTail); err != nil {
		return err
	}
	r.addPeaks("compaction", r.nextPhase(), r.limit(steady.Limit{Max: 600}), steady.Limit{})
	return nil
}

// query sends the queries once per interval, from the given time until done is closed.
func (n *singleNode) query(ctx context.Context, from time.Time, done <-chan struct{}) error {
	for at := from; ; at = at.Add(steady.Interval) {
		select {
		case <-time.After(time.Until(at)):
		case <-done:
			return nil
		}
		for _, path := range steady.Queries(time.Now()) {
			if _, err := n.get(ctx, path, io.Discard); err != nil {
				return fmt.Errorf("query %s: %w", n.receiver.Name, err)
			}
		}
	}
}

// addRetries reports the retries since the last call. It returns an error if the binary under test has caused any.
func (r *headRun) addRetries(name string) (failed error) {
	var values []float64
	for _, s := range r.systems {
		retries := s.receiver.Retries.Swap(0)
		values = append(values, float64(retries))
		if retries > 0 && s.isUnderTest() {
			failed = errors.Join(failed, fmt.Errorf("%s has refused %d requests", s.receiver.Name, retries))
		}
	}
	r.report.Add(name, steady.Limit{}, values)
	return failed
}

// countSamples returns an error unless the binary under test returns all acknowledged samples.
func (r *headRun) countSamples(ctx context.Context) error {
	for _, s := range r.systems {
		if !s.isUnderTest() {
			continue
		}
		var counted int64
		for _, selector := range steady.Selectors() {
			n, err := s.sum(ctx, url.Values{"query": {fmt.Sprintf("sum(count_over_time(%s[%ds]))", selector, int(time.Since(r.first).Seconds())+60)}})
			if err != nil {
				return fmt.Errorf("%s: count %s: %w", s.receiver.Name, selector, err)
			}
			counted += n
		}
		if want := s.receiver.Acknowledged.Load(); counted != want {
			return fmt.Errorf("%s has acknowledged %d samples, but queries count %d", s.receiver.Name, want, counted)
		}
		fmt.Printf("%s returns all %d samples\n", s.receiver.Name, counted)
	}
	return nil
}
