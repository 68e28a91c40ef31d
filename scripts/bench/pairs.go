package main

import (
	"context"
	"fmt"
	"os"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

// pairSender is one sender of an HA pair in the deduplication benchmark.
type pairSender struct {
	tenant, replica string
	offset          int64 // scrape time offset in milliseconds
	load            *load.Load
	cpu             time.Duration
}

// measurePairs compares the CPU cost of an HA pair of senders in a tenant with deduplication and in
// a tenant without it.
func measurePairs(ctx context.Context, o options) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "nodes\tCPU-s per M samples without ha\tpreferred sender\tstandby\tthe pair")
	for _, nodes := range o.nodes {
		all := []*pairSender{{tenant: "on", replica: "a"}, {tenant: "off", replica: "a"}, {tenant: "on", replica: "b", offset: -7000}, {tenant: "off", replica: "b", offset: -7000}}
		if err := takeTurns(ctx, o, nodes, all); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		preferred, standby, off := all[0].cpu.Seconds(), all[2].cpu.Seconds(), (all[1].cpu+all[3].cpu).Seconds()/2
		fmt.Fprintf(w, "%d\t%.2f\t%+.1f %%\t%+.0f %%\t%+.0f %%\n", nodes, off*1e6/float64(o.series*o.rounds), 100*(preferred/off-1), 100*(standby/off-1), 100*((preferred+standby)/2/off-1))
	}
	return w.Flush()
}

// takeTurns lets the senders write to one cluster alternately, one scrape at a time, and records
// the CPU time that the cluster spends on each sender.
func takeTurns(ctx context.Context, o options, nodes int, all []*pairSender) error {
	f, err := startMuster(ctx, o, nodes)
	if err != nil {
		return err
	}
	defer f.Stop()
	if _, err := f.Nodes[0].CLI(ctx, "tenant", "create", "on", "--ha"); err != nil {
		return err
	}
	for _, s := range all {
		c := load.Config{Tenants: []string{s.tenant}, Series: o.series, Labels: o.labels, PerRequest: o.perReq, InFlight: o.inFlight, Replica: s.replica}
		if s.load, err = load.New(c, load.TargetsOf(f.Nodes)); err != nil {
			return err
		}
		defer s.load.Close()
	}
	start := time.Now().UnixMilli() - int64(o.rounds+4)*step
	for round := range 2 + o.rounds { // the first two rounds create the series and are not measured
		for _, s := range all {
			before := musterOf(f).usage()
			s.load.Closed(ctx, s.load.Rounds(round, round+1, func(int) int64 { return start + int64(round)*step + s.offset }))
			time.Sleep(100 * time.Millisecond) // the third replica may still be writing
			if round >= 2 {
				s.cpu += musterOf(f).usage().CPU() - before.CPU()
			}
		}
	}
	counted, err := load.CountOn(ctx, f.Nodes[0], "on", time.UnixMilli(start-step))
	if want := int64(o.series * (2 + o.rounds)); err == nil && counted != want {
		return fmt.Errorf("the tenant with ha has %d samples, one copy would be %d", counted, want)
	}
	return err
}
