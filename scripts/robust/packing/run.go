// Package packing kills a node with 1 GiB of memory while it packs a day of old blocks and a sender writes.
// The node must then pack the day, and return every old and every acknowledged sample.
//
//	run.go      the steps and the report
//	day.go      writes the old blocks
//	archive.go  reads the progress of packing from the node's files
//	count.go    compares query results with the written samples
package packing

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	machineBytes = 1 << 30
	budgetBytes  = machineBytes / 5 * 4 // the default budget on such a machine

	tenant         = "packing"
	labelCount     = 10
	perRequest     = 2000 // Prometheus' default
	senderInterval = 15 * time.Second
	stepTimeout    = 30 * time.Minute
)

// Config configures the scenario.
type Config struct {
	// Series is the number of series, both in the old blocks and of the sender.
	Series int
	// Interval is the time between two samples of a series in the old blocks.
	Interval time.Duration
}

// run is the scenario in progress.
type run struct {
	*testbed.Run
	cfg   Config
	node  *fleet.Node
	load  *load.Load
	day   *oldDay
	began time.Time

	archive     archive
	plain       blockTotals // the day before packing
	packed      blockTotals
	outage      *testbed.Outage
	stopSender  func() int // waits for the requests that are due
	abortSender func()
}

// Run runs the scenario on a new node.
func (c Config) Run(ctx context.Context, bed *testbed.Run) (err error) {
	if c.Series <= 0 || c.Series%perRequest != 0 {
		return fmt.Errorf("--series %d is not a positive multiple of %d, the size of a request", c.Series, perRequest)
	}
	if c.Interval < time.Second || blockLength%c.Interval != 0 {
		return fmt.Errorf("--interval %v must be at least 1s and divide %v", c.Interval, blockLength)
	}
	if err := bed.Start(ctx, fleet.Config{Factor: 1, Args: []string{"--memory-budget", fmt.Sprintf("%dB", budgetBytes)}}); err != nil {
		return err
	}
	defer bed.Stop()
	r := &run{Run: bed, cfg: c, node: bed.Fleet.Nodes[0], day: newOldDay(c, bed.Seed), began: time.Now()}
	config := load.Config{Tenants: []string{tenant}, Series: c.Series, Labels: labelCount, PerRequest: perRequest, InFlight: 2, Value: sentValue}
	r.load, err = load.New(config, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer r.load.Close()
	if err := r.addOldBlocks(ctx); err != nil {
		return err
	}
	return r.runSteps(ctx)
}

// addOldBlocks creates the tenant and its series, and adds the old day while the node is stopped.
func (r *run) addOldBlocks(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	r.load.Closed(ctx, r.load.Rounds(0, 1, r.load.Now))
	r.node.Stop()
	r.archive, err = findArchive(r.node, r.day)
	if err != nil {
		return err
	}
	r.Say("writing the old blocks")
	if err := r.day.write(ctx, r.archive.dir()); err != nil {
		return err
	}
	r.plain, err = r.archive.measure()
	if err != nil {
		return err
	}
	if err := r.node.Start(ctx); err != nil {
		return err
	}
	return r.node.AwaitReady(ctx)
}

func (r *run) runSteps(ctx context.Context) error {
	meter := r.NewMeter(r.load)
	defer meter.Watch(ctx, false)()
	sending, abort := context.WithCancel(ctx)
	r.abortSender = abort
	r.stopSender = r.load.Open(sending, float64(r.cfg.Series)/senderInterval.Seconds(), 1)
	defer r.stopSender()
	defer abort()
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"first packing", r.awaitOutput},
		{"kill and restart", r.kill},
		{"second packing", r.awaitPacked},
		{"count of old samples", r.countOld},
		{"count of new samples", r.countSent},
	} {
		err := meter.Phase(ctx, step.name, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, stepTimeout)
			defer cancel()
			return step.do(ctx)
		})
		if err != nil {
			return err
		}
	}
	return r.report(meter.Phases)
}

// await repeats a check until it passes or the node has exited.
func (r *run) await(ctx context.Context, pause time.Duration, check func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return fleet.Await(ctx, pause, func() error {
		if !r.node.Running() {
			cancel()
			return fmt.Errorf("%s has exited: see %s", r.node.Name, r.node.LogFile())
		}
		return check()
	})
}

// awaitOutput waits until the node has written a part of a packed block.
func (r *run) awaitOutput(ctx context.Context) error {
	wanted := r.plain.chunkBytes / 20
	return r.await(ctx, 10*time.Millisecond, func() error {
		if written := r.archive.unfinishedBytes(); written < wanted {
			return fmt.Errorf("an unfinished packed block has %d of %d bytes", written, wanted)
		}
		return nil
	})
}

func (r *run) kill(ctx context.Context) error {
	r.outage = r.Kill(r.node)
	left, err := r.archive.measure()
	if err != nil {
		return err
	}
	unfinished := r.archive.unfinishedBytes()
	r.Require(unfinished > 0 && left.packed < left.blocks, "the kill left %d plain blocks, and %d KiB of an unfinished packed block", left.blocks-left.packed, unfinished>>10)
	return r.Return(ctx, r.outage)
}

func (r *run) awaitPacked(ctx context.Context) error {
	return r.await(ctx, time.Second, func() (err error) {
		r.packed, err = r.archive.measure()
		if err != nil {
			return err
		}
		if r.packed.packed < r.packed.blocks {
			return fmt.Errorf("%d of %d blocks are packed", r.packed.packed, r.packed.blocks)
		}
		if unfinished := r.archive.unfinished(); len(unfinished) > 0 {
			return fmt.Errorf("the archive still has %v", unfinished)
		}
		return nil
	})
}

func (r *run) report(phases []testbed.Phase) error {
	all := testbed.Sum("all", phases...)
	r.Require(all.Memory > 0 && all.Memory <= machineBytes, "memory of the node: %d MiB, at most %d", all.Memory>>20, machineBytes>>20)
	failed := all.Refused.Which(func(a *load.Answer) bool { return a.Final() || !r.outage.During(a.Began, a.Ended) })
	r.Require(len(failed) == 0, "writes that were refused permanently, or failed outside the kill: %d", len(failed))
	r.Require(r.packed.samples == r.plain.samples, "the %d packed blocks list %d of %d samples", r.packed.blocks, r.packed.samples, r.plain.samples)
	r.Summary = fmt.Sprintf("%d samples of %d series were packed from %d MiB of chunks to %d MiB; the node used up to %d MiB",
		r.plain.samples, r.cfg.Series, r.plain.chunkBytes>>20, r.packed.chunkBytes>>20, all.Memory>>20)
	return r.Print(phases...)
}
