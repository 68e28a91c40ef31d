package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// With --sizes, a single node with a directory as its bucket does each kind of work at a usual size and at ten times
// that size, each time in a new tenant. The CPU time is that of the node and the command. Each figure is the median of
// --times runs, which alternate between the sizes or programs.

const (
	sizeFactor = 10
	// mostGrowth is the limit for the CPU time of the larger size, as a multiple of the smaller one's.
	mostGrowth = 15
	// cpuResolution is the unit in which Linux reports the CPU time of a running process.
	cpuResolution = 10 * time.Millisecond
)

// A sizedWork is a kind of work whose CPU time must grow no faster than its size. run returns the time of the part
// that counts.
type sizedWork struct {
	name, unit string
	size       int
	run        func(w *workbench, ctx context.Context, size int) (time.Duration, error)
}

var sizedWorks = []sizedWork{
	{"import", "series of 720 samples", 1000, (*workbench).importDense},
	{"export", "series of 720 samples", 1000, (*workbench).export},
	{"backfill", "series over 6 hours", 300, (*workbench).backfillSeries},
	{"text", "lines", 200_000, (*workbench).text},
	{"federate", "series, 10 times", 10_000, (*workbench).federate},
	{"merge", "pods that --relabel merges", 2000, (*workbench).importMerged},
	{"namesakes", "backfilled rules of one name", 60, (*workbench).backfillNamesakes},
	{"repeat", "repeated late samples", 100_000, (*workbench).repeatLate},
}

func sizeParts() (names []string) {
	for _, work := range sizedWorks {
		names = append(names, work.name)
	}
	return append(names, "late", "sparse", "line")
}

// A sizeFigure compares two CPU times.
type sizeFigure struct {
	name, against string
	first, second func(context.Context) (time.Duration, error)
	most          float64 // for second / first; 0 if there is no limit
}

func measureSizes(ctx context.Context, o options) error {
	parts := strings.Split(strings.Replace(o.sizes, "all", strings.Join(sizeParts(), ","), 1), ",")
	if slices.ContainsFunc(parts, func(p string) bool { return !slices.Contains(sizeParts(), p) }) {
		return fmt.Errorf("--sizes needs all or some of %s", strings.Join(sizeParts(), ","))
	}
	var benches workbenches
	defer benches.stop()
	if err := benches.start(ctx, o); err != nil {
		return err
	}
	var missed []error
	table := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(table, "work\tCPU-seconds\tcompared with\tCPU-seconds\tratio\tlimit")
	for _, part := range parts {
		for _, f := range benches.figuresOf(part) {
			first, second, err := f.measure(ctx, o.times)
			if err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
			ratio := second.Seconds() / max(first, cpuResolution).Seconds()
			progress("%s: %.2f times", f.name, ratio)
			fmt.Fprintf(table, "%s\t%.2f\t%s\t%.2f\t%.2f\t%v\n", f.name, second.Seconds(), f.against, first.Seconds(), ratio, f.most)
			if f.most > 0 && ratio > f.most {
				missed = append(missed, fmt.Errorf("%s misses its limit", f.name))
			}
		}
	}
	return errors.Join(append(missed, table.Flush())...)
}

func (f sizeFigure) measure(ctx context.Context, times int) (first, second time.Duration, _ error) {
	var all [2][]time.Duration
	for i := range 2 * times {
		side := (i + i/2) % 2 // ABBA
		cpu, err := []func(context.Context) (time.Duration, error){f.first, f.second}[side](ctx)
		if err != nil {
			return 0, 0, err
		}
		all[side] = append(all[side], cpu)
	}
	slices.Sort(all[0])
	slices.Sort(all[1])
	return all[0][times/2], all[1][times/2], nil
}

// workbenches holds the servers of --sizes. baseline and victoria may be nil.
type workbenches struct {
	own, baseline *workbench
	victoria      *victoriaBench
}

func (all *workbenches) start(ctx context.Context, o options) (err error) {
	if all.own, err = startWorkbench(ctx, o.binary, filepath.Join(o.dir, "own")); err != nil {
		return err
	}
	if o.baseline != "" {
		if all.baseline, err = startWorkbench(ctx, o.baseline, filepath.Join(o.dir, "baseline")); err != nil {
			return err
		}
	}
	if o.victoriaSingle != "" {
		all.victoria = &victoriaBench{binary: o.victoriaSingle, dir: o.dir}
	}
	return nil
}

func (all *workbenches) stop() {
	for _, w := range []*workbench{all.own, all.baseline} {
		if w != nil {
			w.fleet.Stop()
		}
	}
}

func (all *workbenches) figuresOf(part string) (figures []sizeFigure) {
	sized := func(w *workbench, run func(*workbench, context.Context, int) (time.Duration, error), size int) func(context.Context) (time.Duration, error) {
		return func(ctx context.Context) (time.Duration, error) { return run(w, ctx, size) }
	}
	const lateSamples, lines = 200_000, 2_000_000
	switch part {
	case "late":
		return []sizeFigure{{"repeating 200,000 late samples", "the first write", sized(all.own, (*workbench).writeLate, lateSamples), sized(all.own, (*workbench).repeatLate, lateSamples), 2}}
	case "sparse":
		if all.victoria != nil {
			figures = append(figures, sizeFigure{"importing a sparse year", "VictoriaMetrics", all.victoria.importSparse, all.own.importSparse, 5})
		}
	case "line":
		own := sized(all.own, (*workbench).text, lines)
		if all.baseline != nil {
			figures = append(figures, sizeFigure{"2 million lines of text", "the baseline", sized(all.baseline, (*workbench).text, lines), own, 0.5})
		}
		if all.victoria != nil {
			theirs := func(ctx context.Context) (time.Duration, error) { return all.victoria.text(ctx, lines) }
			figures = append(figures, sizeFigure{"2 million lines of text", "VictoriaMetrics", theirs, own, 0})
		}
	default:
		work := sizedWorks[slices.IndexFunc(sizedWorks, func(w sizedWork) bool { return w.name == part })]
		name := fmt.Sprintf("%s: %d %s", work.name, sizeFactor*work.size, work.unit)
		return []sizeFigure{{name, "a tenth", sized(all.own, work.run, work.size), sized(all.own, work.run, sizeFactor*work.size), mostGrowth}}
	}
	if len(figures) == 0 {
		fmt.Println("not run:", part, "needs victoria-metrics on the PATH")
	}
	return figures
}

func startWorkbench(ctx context.Context, binary, dir string) (*workbench, error) {
	bucket := filepath.Join(dir, "bucket")
	if err := os.MkdirAll(bucket, 0o700); err != nil {
		return nil, err
	}
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: binary, Dir: dir, Nodes: 1, Factor: 1, Args: []string{"--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket)},
	})
	if err != nil {
		return nil, err
	}
	return &workbench{fleet: f, node: f.Nodes[0], dir: dir}, nil
}
