package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

// agedRun measures the systems with one dataset of the benchmark that package aged describes.
type agedRun struct {
	options
	parts     []string
	dataset   aged.Dataset
	nodes     int
	flags     []string // of muster's servers
	tolerance float64  // see aged.Compare

	cluster         *agedCluster
	baselineCluster *agedCluster // may be nil
	prometheusPeer  *peer        // may be nil
	systems         []*server    // in the order of the report's columns
	alike           int          // number of leading systems that return the same results, and evaluate rules
	stops           []func()
	sender          *aged.Sender
	background      []float64 // millicores of each system without queries
	report          aged.Report

	compared, different int // responses
}

func partNames(parts []aged.Part) (names []string) {
	for _, p := range parts {
		names = append(names, p.Name)
	}
	return names
}

func dashboardParts() []string {
	return slices.Concat([]string{"idle"}, partNames(aged.Parts()), []string{"disk"})
}

func agedParts() []string {
	return slices.Concat(dashboardParts(), []string{allSLOParts}, sloParts(), []string{sloMemoryPart, allPackedParts, packedOnOne, packedOnThree})
}

func measureAged(ctx context.Context, o options) (err error) {
	selected := agedParts()
	if o.aged != "all" {
		selected = strings.Split(o.aged, ",")
	}
	for _, name := range selected {
		if !slices.Contains(agedParts(), name) {
			return fmt.Errorf("--aged: unknown part %q: use all, or some of %s", name, strings.Join(agedParts(), ","))
		}
	}
	if slices.Contains(selected, allSLOParts) {
		selected = append(selected, sloParts()...)
	}
	if slices.Contains(selected, allPackedParts) {
		selected = append(selected, packedOnOne, packedOnThree)
	}
	o.data = cmp.Or(o.data, o.dir)
	for _, group := range []struct {
		parts   []string
		measure func(*agedRun, context.Context) error
	}{
		{dashboardParts(), (*agedRun).measureDashboard},
		{sloParts(), (*agedRun).measureSLOs},
		{[]string{sloMemoryPart}, (*agedRun).measureManySLOs},
		{[]string{packedOnOne}, (*agedRun).measurePackedOnOne},
		{[]string{packedOnThree}, (*agedRun).measurePacked},
	} {
		r := agedRun{options: o, nodes: peerNodes}
		r.parts = slices.DeleteFunc(group.parts, func(name string) bool { return !slices.Contains(selected, name) })
		if len(r.parts) > 0 {
			err = errors.Join(err, group.measure(&r, ctx), r.printReport())
		}
	}
	return err
}

func (r *agedRun) measureDashboard(ctx context.Context) error {
	r.dataset = aged.Quarter(time.Now())
	r.tolerance = aged.Rounding
	r.baseline = ""
	r.report.HasReference = r.prometheus != ""
	err := r.runSystems(ctx, func(ctx context.Context) error { return r.measureQueries(ctx, aged.Parts()) })
	if err != nil || !slices.Contains(r.parts, "disk") {
		return err
	}
	sizes, err := diskPerSample(ctx, r.options)
	if err != nil {
		return err
	}
	r.report.AddFigure("disk per sample and replica, bytes", "%.2f", sizes)
	return nil
}

// printReport returns an error for each missed limit, and for differing responses.
func (r *agedRun) printReport() error {
	if len(r.report.Systems) == 0 {
		return nil
	}
	fmt.Print("\nCPU time of all processes, less each system's background rate; medians; × is a multiple of the second system\n\n")
	err := r.report.Print(os.Stdout)
	if !r.report.HasReference {
		fmt.Println("\nnot run: the checks of CPU time, which need Prometheus 3 for the dashboard and a baseline for the other parts")
	}
	fmt.Printf("\n%d responses compared with other systems', %d different\n", r.compared, r.different)
	if r.different > 0 {
		err = errors.Join(err, fmt.Errorf("%d responses differ from other systems'", r.different))
	}
	return err
}

// runSystems starts the systems, calls measure while the sender writes, and stops them.
func (r *agedRun) runSystems(ctx context.Context, measure func(context.Context) error) error {
	defer r.stopSystems()
	if err := r.startSystems(ctx); err != nil {
		return err
	}
	if err := r.sender.CatchUp(ctx); err != nil {
		return err
	}
	fmt.Printf("aged: the blocks of dataset %s, and %v of samples from the sender\n", r.dataset.Name, time.Since(time.UnixMilli(r.dataset.End)).Round(time.Minute))
	for _, c := range r.clusters() {
		c.awaitMerges(ctx, r.mergeWait)
	}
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
		if err := r.measureBackground(workCtx, "idle and sender"); err != nil {
			return err
		}
		return measure(workCtx)
	})
	if err := work.Wait(); err != nil {
		return err
	}
	return r.countAfterRestart(ctx)
}

func (r *agedRun) stopSystems() {
	for _, stop := range r.stops {
		stop()
	}
	r.systems = nil
	r.stops = nil
}

// startSystems starts muster and each other system that is installed, and creates a sender that does not run yet.
// Call stopSystems even if it fails.
func (r *agedRun) startSystems(ctx context.Context) (err error) {
	o := r.options
	o.dir = r.datasetDir()
	if r.cluster, err = r.startCluster(ctx, o.withBinary("muster", r.binary)); err != nil {
		return err
	}
	if r.baseline != "" {
		if r.baselineCluster, err = r.startCluster(ctx, o.withBinary("baseline", r.baseline)); err != nil {
			return err
		}
	}
	if r.prometheus != "" {
		r.prometheusPeer = r.addPeer()
		if err := r.prometheusPeer.startAgedPrometheus(ctx, o, r.dataset); err != nil {
			return err
		}
	}
	r.alike = len(r.systems)
	if r.hasVictoriaMetrics() {
		if _, err := r.addPeer().startAgedVictoriaMetrics(ctx, o, r.dataset); err != nil {
			return err
		}
	}
	r.sender = r.dataset.NewSender(postTo(r.systems...))
	r.report.Systems = nil
	for _, s := range r.systems {
		r.report.Systems = append(r.report.Systems, s.name)
	}
	return nil
}

// datasetDir returns the parent of the directories of the running systems.
func (r *agedRun) datasetDir() string { return filepath.Join(r.dir, r.dataset.Name) }

func (r *agedRun) startCluster(ctx context.Context, b namedBinary) (*agedCluster, error) {
	c, err := startAgedCluster(ctx, b.options, r.dataset, r.nodes, r.flags...)
	if err != nil {
		return nil, err
	}
	s := musterOf(c.Fleet)
	s.name = fmt.Sprintf("%s, %d", b.name, r.nodes)
	r.systems = append(r.systems, s)
	r.stops = append(r.stops, c.Stop)
	return c, nil
}

func (r *agedRun) addPeer() *peer {
	p := &peer{}
	r.systems = append(r.systems, &p.server)
	r.stops = append(r.stops, p.stop)
	return p
}

// clusters returns the muster clusters, in the order of r.systems.
func (r *agedRun) clusters() []*agedCluster {
	if r.baselineCluster == nil {
		return []*agedCluster{r.cluster}
	}
	return []*agedCluster{r.cluster, r.baselineCluster}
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

func (r *agedRun) measureQueries(ctx context.Context, parts []aged.Part) error {
	parts = slices.DeleteFunc(parts, func(p aged.Part) bool { return !slices.Contains(r.parts, p.Name) })
	for _, p := range parts {
		progress("measuring %s", p.Name)
		for turn, b := range p.Bursts {
			if err := r.measureBurst(ctx, b, turn); err != nil {
				return fmt.Errorf("%s: %w", cmp.Or(b.Row.Name, p.Name), err)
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
