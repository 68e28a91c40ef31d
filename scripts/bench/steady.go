package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/steady"
)

// steadyParts are the parts of the benchmark that package steady describes.
var steadyParts = map[string]func(context.Context, options) error{
	"head":      measureHead,
	"million":   measureMillion,
	"cluster":   measureSteadyCluster,
	"saturated": measureSaturated,
}

func measureSteady(ctx context.Context, o options) (failed error) {
	names := strings.Split(o.steady, ",")
	if o.steady == "all" {
		names = []string{"head", "cluster", "saturated"}
	}
	if i := slices.IndexFunc(names, func(name string) bool { return steadyParts[name] == nil }); i >= 0 {
		return fmt.Errorf("--steady: unknown part %q: use all, or some of head,cluster,saturated,million", names[i])
	}
	if o.baseline == "" {
		fmt.Println("not run: the limits on CPU time need BASELINE")
	}
	parent := o.dir
	for _, name := range names {
		var err error
		if o.dir, err = os.MkdirTemp(parent, name); err != nil {
			return err
		}
		if err := steadyParts[name](ctx, o); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		}
	}
	return failed
}

// steadySystem is a system whose memory and CPU time are measured.
type steadySystem struct {
	peer
	meter    steady.Meter
	receiver steady.Receiver
}

func newSteadySystem(ctx context.Context, name string) *steadySystem {
	s := &steadySystem{}
	s.receiver.Name = name
	s.onLaunch = s.meter.Watch
	go s.meter.Run(ctx)
	return s
}

// steadyGroup is a set of systems that run at the same time and get the same samples.
type steadyGroup struct {
	systems []*steadySystem
	report  steady.Report
}

func (g *steadyGroup) add(s *steadySystem) {
	g.systems = append(g.systems, s)
	g.report.Systems = append(g.report.Systems, s.receiver.Name)
}

func (g *steadyGroup) stop() {
	for _, s := range g.systems {
		s.stop()
	}
}

func (g *steadyGroup) send(ctx context.Context, l steady.Load, scrapes steady.Scrapes) error {
	var receivers []*steady.Receiver
	for _, s := range g.systems {
		receivers = append(receivers, s.currentReceiver())
	}
	return l.Send(ctx, scrapes, receivers...)
}

func (s *steadySystem) currentReceiver() *steady.Receiver {
	s.receiver.URLs = nil
	for _, t := range s.targets {
		s.receiver.URLs = append(s.receiver.URLs, t.URL)
	}
	return &s.receiver
}

// nextPhase returns the phase of each system that ends now.
func (g *steadyGroup) nextPhase() (phases []steady.Phase) {
	for _, s := range g.systems {
		phases = append(phases, s.meter.Next())
	}
	return phases
}

// measure returns the phases of the given time, which starts after a pause.
func (g *steadyGroup) measure(ctx context.Context, pause, d time.Duration) ([]steady.Phase, error) {
	if err := fleet.Rest(ctx, pause); err != nil {
		return nil, err
	}
	g.nextPhase()
	err := fleet.Rest(ctx, d)
	return g.nextPhase(), err
}

func (g *steadyGroup) addRow(name string, limit steady.Limit, phases []steady.Phase, figure func(steady.Phase) float64) {
	var values []float64
	for _, p := range phases {
		values = append(values, figure(p))
	}
	g.report.Add(name, limit, values)
}

// addMeans adds the rows of a phase with an even load.
func (g *steadyGroup) addMeans(name string, phases []steady.Phase, memory, cpu steady.Limit) {
	g.addRow(name+": anonymous MiB", memory, phases, func(p steady.Phase) float64 { return p.Anon })
	g.addRow(name+": file MiB", steady.Limit{}, phases, func(p steady.Phase) float64 { return p.File })
	g.addRow(name+": millicores", cpu, phases, steady.Phase.Millicores)
}

// addPeaks adds the rows of a phase with one piece of work.
func (g *steadyGroup) addPeaks(name string, phases []steady.Phase, memory, cpu steady.Limit) {
	g.addRow(name+": peak anonymous MiB", memory, phases, func(p steady.Phase) float64 { return p.AnonPeak })
	g.addRow(name+": peak file MiB", steady.Limit{}, phases, func(p steady.Phase) float64 { return p.FilePeak })
	g.addRow(name+": CPU-seconds", cpu, phases, func(p steady.Phase) float64 { return p.CPU.Seconds() })
	g.addRow(name+": seconds", steady.Limit{}, phases, func(p steady.Phase) float64 { return p.Duration.Seconds() })
}

// measureSteadyCluster measures three nodes of each system.
func measureSteadyCluster(ctx context.Context, o options) error {
	const series = 51_000
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var g steadyGroup
	defer g.stop()
	for _, m := range o.musters() {
		f, err := startMuster(ctx, m.options, peerNodes)
		if err != nil {
			return err
		}
		defer f.Stop()
		s := newSteadySystem(ctx, m.name)
		s.server = *musterOf(f)
		for _, pid := range s.pids {
			s.meter.Watch(pid)
		}
		g.add(s)
	}
	if o.victoriaMetrics != "" {
		s := newSteadySystem(ctx, "VictoriaMetrics")
		g.add(s)
		if _, err := s.launchVictoriaMetrics(ctx, o, peerNodes); err != nil {
			return err
		}
	}
	idle, err := g.measure(ctx, 20*time.Second, 90*time.Second)
	if err != nil {
		return err
	}
	const settling, measured = 3 * time.Minute, 2 * time.Minute
	var busy []steady.Phase
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() (err error) {
		busy, err = g.measure(ctx, settling, measured)
		return err
	})
	work.Go(func() error {
		scrapes := steady.Scrapes{From: time.Now(), Every: steady.Interval, Count: int((settling + measured) / steady.Interval), Batch: 1, Live: true}
		return g.send(ctx, steady.Load{Series: series, Epoch: scrapes.From}, scrapes)
	})
	if err := work.Wait(); err != nil {
		return err
	}
	g.addMeans("idle", idle, steady.Limit{Max: 85}, steady.Limit{})
	g.addMeans("51,000 series", busy, steady.Limit{Max: 240}, steady.Limit{})
	fmt.Print("\nthree nodes with three replicas\n\n")
	return g.report.Print(os.Stdout)
}

// namedBinary has the options with which a muster binary runs beside others.
type namedBinary struct {
	options
	name string
}

// musters returns the binary under test, and the baseline if there is one.
func (o options) musters() []namedBinary {
	all := []namedBinary{o.withBinary(steady.Muster, o.binary)}
	if o.baseline != "" {
		all = append(all, o.withBinary(steady.Baseline, o.baseline))
	}
	return all
}

func (o options) withBinary(name, binary string) namedBinary {
	o.binary = binary
	o.dir += "/" + name
	return namedBinary{o, name}
}

// measureSaturated compares the CPU time of writes with the baseline's.
func measureSaturated(ctx context.Context, o options) error {
	const limit = 1.1
	if o.baseline == "" {
		return nil
	}
	o, tenants := o.scalingLoad("large")
	o.queries = false
	o.times = 10
	o.rounds = 100
	fmt.Printf("\nthree saturated nodes, %d series\n\n", o.series)
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	c := comparison{options: o, tenants: tenants, table: w}
	if err := cmp.Or(c.run(ctx, peerNodes), w.Flush()); err != nil {
		return err
	}
	if c.last.ratio > limit {
		return fmt.Errorf("writes need %.2f times the baseline's CPU time, above the limit of %.2f", c.last.ratio, limit)
	}
	return nil
}
