// Package large takes one tenant of a million series through every maintenance operation, on three
// nodes with a bucket and 4 GB each, while its sender keeps writing.
//
// Short blocks keep the run short, and incompressible values still give them chunk files above
// 64 MiB. Steps wait for conditions, so a busy machine prolongs the run, as long as the nodes keep up
// with the sender. A failed step is recorded, and the next step starts.
//
//	run.go       the cluster, the sender and the report
//	steps.go     queries, blocks and faults
//	deletion.go  deletions with undo and with erasure
//	history.go   old blocks, which the nodes compact and read in the bucket
//	blocks.go    reads the blocks of nodes and of the bucket
//	count.go     compares stored samples with acknowledged samples
package large

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// FullSize is the number of series in the tested row of the sizing table in docs/sizing.md.
const FullSize = 1_000_000

const (
	machineBytes = 4_000_000_000        // the row's minimum memory, and room for a query of all series
	budgetBytes  = machineBytes / 5 * 4 // the default budget on such a machine

	tenant          = "large"
	labelCount      = 10
	perRequest      = 2000 // Prometheus' default
	scrapesPerBlock = 8    // about 85 bytes of chunk per series

	// A step fails after minStepTimeout plus stepBlocks block durations. Erasure needs about five.
	minStepTimeout = 5 * time.Minute
	stepBlocks     = 6
)

// Config configures the scenario.
type Config struct {
	// Series is the number of active series. The required file sizes are proportional to it.
	Series int
	// Block is the nodes' block duration.
	Block time.Duration
}

// run is the scenario in progress.
type run struct {
	*testbed.Run
	cfg   Config
	load  *load.Load
	meter *testbed.Meter

	began        time.Time  // time of the first scrape, at the start of a block's range
	historyBegan time.Time  // when the creation of the history began
	stopSender   func() int // waits for the requests that are due
	uploaded     block      // the first large block in the bucket
	erasedUntil  int64      // end of the final deletion in Unix milliseconds, or 0 before it
}

type step struct {
	name string
	do   func(context.Context) error
}

// Run runs the scenario on a new cluster.
func (c Config) Run(ctx context.Context, bed *testbed.Run) (err error) {
	if c.Series <= 0 || c.Series%perRequest != 0 {
		return fmt.Errorf("--series %d is not a positive multiple of %d, the size of a request", c.Series, perRequest)
	}
	r := &run{Run: bed, cfg: c}
	if err := r.startCluster(ctx); err != nil {
		return err
	}
	defer r.Stop()
	config := load.Config{Tenants: []string{tenant}, Series: c.Series, Labels: labelCount, PerRequest: perRequest, InFlight: 4, Value: value}
	r.load, err = load.New(config, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer r.load.Close()
	r.meter = r.NewMeter(r.load)
	defer r.meter.Watch(ctx, true)()

	if err := r.measure(ctx, step{"first scrapes", r.sendFirstScrapes}); err != nil {
		return err
	}
	sending, cancel := context.WithCancel(ctx)
	r.stopSender = r.load.Open(sending, float64(c.Series)/r.scrapeInterval().Seconds(), scrapesPerBlock)
	defer r.stopSender()
	defer cancel()
	for _, s := range r.steps(cancel) {
		if err := r.measure(ctx, s); err != nil {
			return err
		}
	}
	return r.report()
}

// steps lists the steps. The final deletion comes early, because its erasure waits for several head
// compactions. The undone deletion comes last, so that the restart replays it from the WAL. The history
// is imported while the first head fills, and is compacted before the first fault.
func (r *run) steps(abortSender func()) []step {
	return []step{
		{"query of all series", r.queryAllSeries},
		{"import of history", r.createHistory},
		{"imported history", r.readImportedHistory},
		{"head compaction", r.awaitHeadCompaction},
		{"upload", r.awaitUpload},
		{"import", r.importBlock},
		{"compaction in the bucket", r.awaitBucketCompaction},
		{"compacted history", r.readCompactedHistory},
		{"final deletion", r.deleteFinally},
		{"killed node and repair", r.killNode},
		{"backlog", r.sendBacklog},
		{"replaced disk", r.replaceDisk},
		{"query with blocks", r.queryAllSeries},
		{"erasure on nodes", r.awaitErasureOnNodes},
		{"erasure in the bucket", r.eraseBucket},
		{"deletion and undo", r.deleteAndUndo},
		{"last writes", func(ctx context.Context) error {
			defer context.AfterFunc(ctx, abortSender)()
			r.stopSender()
			return r.awaitRepair(ctx, r.Fleet.Nodes...)
		}},
		{"restart", r.restartAll},
		{"count", r.countReplicas},
		{"history after the restart", r.readHistory},
	}
}

func (r *run) startCluster(ctx context.Context) error {
	if err := os.MkdirAll(r.bucketDir(), 0o700); err != nil {
		return err
	}
	return r.Start(ctx, fleet.Config{Args: []string{
		"--grpc.tls", "off", // lets the test read each replica
		"--memory-budget", fmt.Sprintf("%dB", int64(budgetBytes)),
		"--tsdb.block-duration", r.cfg.Block.String(),
		"--objstore.config", r.bucketConfig(),
	}})
}

func (r *run) bucketDir() string { return filepath.Join(r.Dir, "bucket") }

func (r *run) bucketConfig() string {
	return fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", r.bucketDir())
}

func (r *run) scrapeInterval() time.Duration { return r.cfg.Block / scrapesPerBlock }

// value returns an incompressible sample value.
func value(series, round int) float64 {
	const topExponentBit = 1 << 62 // is set in NaNs and infinities
	return math.Float64frombits(rand.NewPCG(uint64(series), uint64(round)).Uint64() &^ topExponentBit)
}

// measure runs a step, prints its measurements and records its failure. It returns an error if
// further steps are pointless.
func (r *run) measure(ctx context.Context, s step) error {
	err := r.meter.Phase(ctx, s.name, func(ctx context.Context) error {
		limited, cancel := context.WithTimeout(ctx, minStepTimeout+stepBlocks*r.cfg.Block)
		defer cancel()
		if err := s.do(limited); err != nil {
			r.Require(false, "%s: %v", s.name, err)
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	p := r.meter.Phases[len(r.meter.Phases)-1]
	r.Require(p.Memory <= machineBytes, "%s took %v and %.0f CPU-seconds; memory of a node: %d MiB, at most %d",
		s.name, p.Took().Round(time.Second), p.Counts()[testbed.CPU], p.Memory>>20, machineBytes>>20)
	for _, n := range r.Fleet.Nodes {
		if !n.Running() {
			return fmt.Errorf("%s is not running after step %q: see %s", n.Name, s.name, n.LogFile())
		}
	}
	return nil
}

// await repeats a check until it passes or the step times out. It prints the check's error once a minute.
func (r *run) await(ctx context.Context, check func() error) error {
	printed := time.Now()
	return fleet.Await(ctx, r.scrapeInterval()/3, func() error {
		err := check()
		if err != nil && time.Since(printed) > time.Minute {
			r.Say("waiting: %v", err)
			printed = time.Now()
		}
		return err
	})
}

func (r *run) report() error {
	answers := r.load.Answers()
	r.meter.Assign(answers)
	refused := answers.Refused().Which((*load.Answer).Final)
	r.Require(len(refused) == 0, "requests refused permanently: %d", len(refused))
	all := testbed.Sum("all", r.meter.Phases...)
	r.Summary = fmt.Sprintf("%d samples of %d series in %v; a node used up to %d MiB",
		answers.Samples(), r.cfg.Series, all.Took().Round(time.Second), all.Memory>>20)
	return r.Print(r.meter.Phases...)
}
