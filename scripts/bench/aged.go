package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

// agedRun is one run of the benchmark that package aged describes.
type agedRun struct {
	options
	parts      []string
	cluster    *agedCluster
	systems    []*server // in the order of the report's columns
	sender     *aged.Sender
	background []float64 // millicores of each system with the sender and without queries
	report     aged.Report

	compared, different int // responses
}

func agedParts() []string {
	names := []string{"idle"}
	for _, p := range aged.Parts() {
		names = append(names, p.Name)
	}
	return append(names, "disk")
}

func measureAged(ctx context.Context, o options) error {
	r := agedRun{options: o, parts: agedParts()}
	if o.aged != "all" {
		r.parts = strings.Split(o.aged, ",")
	}
	for _, name := range r.parts {
		if !slices.Contains(agedParts(), name) {
			return fmt.Errorf("--aged: unknown part %q: use all, or some of %s", name, strings.Join(agedParts(), ","))
		}
	}
	err := r.runSystems(ctx)
	if len(r.report.Systems) == 0 {
		return err
	}
	if err == nil && slices.Contains(r.parts, "disk") {
		var sizes []float64
		if sizes, err = diskPerSample(ctx, o); err == nil {
			r.report.AddFigure("disk per sample and replica, bytes", "%.2f", sizes)
		}
	}
	fmt.Print("\nCPU time of all processes, less each system's background rate; medians; × is a multiple of Prometheus\n\n")
	err = errors.Join(err, r.report.Print(os.Stdout))
	if !r.report.HasPrometheus {
		fmt.Println("\nnot run: the checks of responses and limits need Prometheus 3")
		return err
	}
	fmt.Printf("\n%d responses compared with Prometheus', %d different\n", r.compared, r.different)
	if r.different > 0 {
		err = errors.Join(err, fmt.Errorf("%d responses differ from Prometheus'", r.different))
	}
	return err
}

// runSystems starts the systems, measures them, and stops them.
func (r *agedRun) runSystems(ctx context.Context) (err error) {
	d := aged.Quarter(time.Now())
	if r.cluster, err = startAgedCluster(ctx, r.options, d, peerNodes); err != nil {
		return err
	}
	defer r.cluster.Stop()
	r.systems = []*server{musterOf(r.cluster.Fleet)}
	if r.prometheus != "" {
		var p peer
		defer p.stop()
		if err := p.startAgedPrometheus(ctx, r.options, d); err != nil {
			return err
		}
		r.systems = append(r.systems, &p.server)
		r.report.HasPrometheus = true
	}
	if r.victoriaMetrics != "" {
		var p peer
		defer p.stop()
		if err := p.startAgedVictoriaMetrics(ctx, r.options, d); err != nil {
			return err
		}
		r.systems = append(r.systems, &p.server)
	}
	for _, s := range r.systems {
		r.report.Systems = append(r.report.Systems, s.name)
	}
	r.sender = d.NewSender(postTo(r.systems...))
	if err := r.sender.CatchUp(ctx); err != nil {
		return err
	}
	fmt.Printf("aged: 90 days of blocks, and %v of samples from the sender\n", time.Since(time.UnixMilli(d.End)).Round(time.Minute))
	r.cluster.awaitMerges(ctx, r.mergeWait)
	if slices.Contains(r.parts, "idle") {
		if err := r.measureIdle(ctx); err != nil {
			return err
		}
	}
	work, workCtx := errgroup.WithContext(ctx)
	done := make(chan struct{})
	work.Go(func() error { return r.sender.Run(workCtx, done) })
	work.Go(func() error {
		defer close(done)
		return r.measureQueries(workCtx)
	})
	if err := work.Wait(); err != nil {
		return err
	}
	return r.countAfterRestart(ctx)
}

// measureIdle measures the systems without writes or queries, after a pause in which they finish starting.
func (r *agedRun) measureIdle(ctx context.Context) error {
	progress("measuring idle")
	// A new cluster takes its first daily snapshot after a minute.
	pause := max(15*time.Second, 75*time.Second-time.Since(r.cluster.started))
	if err := fleet.Rest(ctx, pause); err != nil {
		return err
	}
	rates, err := r.millicores(ctx, 20*time.Second)
	if err != nil {
		return err
	}
	r.report.AddFigure("idle, millicores", "%.1f", rates)
	return r.profile(ctx, r.cluster.Fleet, "idle", 41*time.Second, func() error { return fleet.Rest(ctx, time.Second) })
}

func (r *agedRun) measureQueries(ctx context.Context) error {
	if err := r.measureBackground(ctx); err != nil {
		return err
	}
	parts := slices.DeleteFunc(aged.Parts(), func(p aged.Part) bool { return !slices.Contains(r.parts, p.Name) })
	for _, p := range parts {
		progress("measuring %s", p.Name)
		for turn, b := range p.Bursts {
			if err := r.measureBurst(ctx, b, turn); err != nil {
				return fmt.Errorf("%s: %w", b.Row.Name, err)
			}
		}
	}
	if r.profiles == "" {
		return nil
	}
	for _, p := range parts {
		for name, burst := range p.Profiles {
			if err := r.profileBursts(ctx, name, burst); err != nil {
				return fmt.Errorf("profile %s: %w", name, err)
			}
		}
	}
	return nil
}

func (r *agedRun) profileBursts(ctx context.Context, name string, burst func(i int64) aged.Burst) error {
	var sent int64
	send := func() error {
		_, err := r.systems[0].getAll(ctx, burst(sent).Paths(r.sender.Present()))
		sent++
		return err
	}
	if err := send(); err != nil { // other profiles may have evicted the cached results
		return err
	}
	return r.profile(ctx, r.cluster.Fleet, name, 7*time.Second, send)
}

func (r *agedRun) countAfterRestart(ctx context.Context) error {
	for _, n := range r.cluster.Nodes {
		n.Kill()
	}
	if err := r.cluster.resume(ctx); err != nil {
		return err
	}
	total, err := r.sender.CountBack(func(expr string, at time.Time) (int64, error) { return r.cluster.Nodes[0].Sum(ctx, tenant, expr, at) })
	if err != nil {
		return fmt.Errorf("after a restart: %w", err)
	}
	fmt.Printf("all %d acknowledged samples were counted after a kill and restart of every node\n", total)
	return nil
}
