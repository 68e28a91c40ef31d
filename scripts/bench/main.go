// Bench measures the CPU time that a cluster of muster processes needs per million acknowledged
// samples, on three and five nodes with replication factor 3, and then counts the samples with a
// query. With --reads it measures queries, with --dashboard a dashboard under write load, and with
// --scaling how the cost of writes grows with the cluster. It also measures Prometheus, Thanos and
// VictoriaMetrics if they are on the PATH. With --bursts it compares two muster binaries. With
// --history it checks the cost of reads and compactions in the bucket against fixed limits. With --rules
// and --small-queries it compares the CPU time of rules and of small queries with Prometheus. With
// --scraped one real Prometheus sends node exporter metrics to all clusters at once. With --aged it
// measures a dashboard and SLOs over months of samples; see package aged. With --steady it measures memory
// at an ordinary load; see package steady. With --sizes it measures imports and other commands; see sizes.go.
// With --heavy it measures queries of many series against a baseline; see heavy.go.
//
// # Comparing two binaries
//
// A cluster of each binary runs at the same time, and both get short bursts of the same work in the
// order ABBA, so that a change in the machine's speed affects both. The report has the CPU time of
// all nodes for each of the queries and per written sample, and the change against the baseline
// with its 95 % confidence interval. It needs Linux. These variables of make bench ONLY=bursts
// configure it:
//
//   - NODES: cluster sizes, such as 3,9; default 3.
//   - LOAD: large (the default, one tenant of SERIES series), small (400 tenants), or large,small.
//   - TIMES: cycles of four bursts, default 10; for writes, also set BENCH="--rounds N" to ten
//     times as many.
//   - BASELINE: the other binary; by default the same one, which shows the error of the method.
//
// The interval covers the noise between bursts. It does not cover differences between two starts of
// a cluster, such as the layout of its heap, so repeat a run whose result is close to a limit. The
// CPU time includes the nodes' background work during the other cluster's bursts.
//
// # Durable writes
//
// With --durable, three nodes are compared with release 0.9.0, which fsyncs only every ten seconds by default. The
// parts one and many send saturating bursts as above: 2,000 samples per request from one tenant, and 100 from each of
// 200 tenants. The part slow offers 400 requests per second from those tenants, in alternating rounds of ten seconds.
// Each node's syncs, including Raft's, then take 7 ms and share 300 per second (package slowdisk). A request counts
// as served if it is acknowledged within a second of its scheduled time.
//
// # Other systems
//
// Comparisons need prometheus, thanos, or VictoriaMetrics' vmstorage, vminsert and vmselect on the PATH. With
// --scraped, Prometheus scrapes one node exporter as 100 targets, and sends requests of up to 2,000 samples. The
// measurement has no queries and no bucket, and ends before the first block is written. Each system must then return
// as many samples as Prometheus.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/prometheus/procfs"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

type options struct {
	binary   string
	nodes    []int
	series   int
	labels   int
	perReq   int
	inFlight int
	rounds   int
	factor   int
	keep     bool
	urls     string
	pids     string

	reads           bool
	dashboard       bool
	smallQueries    bool
	filters         bool
	rules           bool
	scraped         time.Duration
	profiles        string
	aged            string
	heavy           string
	steady          string
	steadySeries    int
	data            string
	mergeWait       time.Duration
	pairs           bool
	scaling         string
	history         string
	durable         string
	sizes           string
	bursts          string
	baseline        string
	baselineShards  string
	queries         bool
	times           int
	deletions       int
	prometheus      string
	nodeExporter    string
	thanos          string
	victoriaMetrics string // directory of vmstorage, vminsert and vmselect
	victoriaSingle  string // single-node binary of VictoriaMetrics

	dir         string   // parent directory of all data directories
	tenantFlags []string // added when an aged cluster creates its tenant
	noBucket    bool     // an aged cluster has only the local blocks of its dataset
	noPeerCache bool     // an aged VictoriaMetrics has no result cache
}

func main() {
	if len(os.Args) > 2 && os.Args[1] == slowDiskCommand {
		exitOn(runOnSlowDisk(os.Args[2:]))
		return
	}
	var o options
	nodes := flag.String("nodes", "3,5", "cluster sizes")
	flag.StringVar(&o.binary, "muster", "build/muster", "muster binary")
	flag.IntVar(&o.series, "series", 100_000, "active series")
	flag.IntVar(&o.labels, "labels", 10, "labels per series")
	flag.IntVar(&o.perReq, "samples-per-request", 2000, "samples per request")
	flag.IntVar(&o.inFlight, "in-flight", 8, "concurrent requests")
	flag.IntVar(&o.rounds, "rounds", 60, "measured rounds; each sends one sample of every series")
	flag.IntVar(&o.factor, "replication-factor", 3, "replicas of each sample")
	flag.BoolVar(&o.keep, "keep", false, "keep the data directories")
	flag.StringVar(&o.urls, "urls", "", "remote write URLs of running receivers to measure instead of muster")
	flag.StringVar(&o.pids, "pids", "", "process IDs of the receivers in --urls")
	flag.BoolVar(&o.reads, "reads", false, "measure queries instead of writes")
	flag.BoolVar(&o.dashboard, "dashboard", false, "measure a dashboard while the series are written")
	flag.BoolVar(&o.smallQueries, "small-queries", false, "compare the panels of one host and a lone query with Prometheus, by alternating bursts")
	flag.BoolVar(&o.filters, "filters", false, "check the cost of label filters on reads, on the first cluster size; needs Linux")
	flag.BoolVar(&o.rules, "rules", false, "compare 1,000 rules with Prometheus, and measure 10,000 rules in 100 tenants")
	flag.DurationVar(&o.scraped, "scraped", 0, "measure for this long while one Prometheus sends node exporter metrics to all clusters at once")
	flag.StringVar(&o.profiles, "profiles", "", "with --rules, --small-queries, --aged or --heavy, a directory for the nodes' CPU profiles, which are taken after each measurement")
	flag.StringVar(&o.aged, "aged", "", "measure a dashboard and SLOs on three nodes with months of samples: all, or some of "+strings.Join(agedParts(), ",")+"; needs Linux")
	flag.StringVar(&o.heavy, "heavy", "", "compare heavy queries with release 0.9.0 as --baseline: all, some of "+strings.Join(heavyParts, ",")+", or single cases; needs Linux")
	flag.StringVar(&o.steady, "steady", "", "measure memory at an ordinary load: all, or some of head,cluster,saturated,million; needs Linux")
	flag.IntVar(&o.steadySeries, "steady-series", 0, "with --steady, the active series of head or million, a multiple of 500; turns their limits off")
	flag.StringVar(&o.data, "data", "", "with --aged or --heavy, a directory that keeps the generated data for later runs")
	flag.DurationVar(&o.mergeWait, "merge-wait", 5*time.Minute, "with --aged, the longest wait for the nodes to merge their blocks")
	flag.BoolVar(&o.pairs, "pairs", false, "measure the writes of an HA pair of senders, with and without deduplication")
	flag.StringVar(&o.scaling, "scaling", "", "compare the cluster sizes under these loads: large (one tenant), small (400 tenants), or large,small")
	flag.StringVar(&o.bursts, "bursts", "", "compare with --baseline by alternating bursts of writes and queries, under these loads: large, small, or large,small")
	flag.StringVar(&o.history, "history", "", "check the cost of work in the bucket: reads, compaction, or reads,compaction; needs Linux, minio and thanos")
	flag.StringVar(&o.durable, "durable", "", "check the cost of durable writes against release 0.9.0 as --baseline: all, or some of one,many,slow; needs Linux")
	flag.StringVar(&o.sizes, "sizes", "", "check that the cost of commands grows with their input: all, or some of "+strings.Join(sizeParts(), ",")+"; needs Linux")
	flag.StringVar(&o.baseline, "baseline", "", "another muster binary to compare with; needs --aged, --bursts, --durable, --heavy, --scaling, --sizes, --small-queries or --steady")
	flag.StringVar(&o.baselineShards, "baseline-shards", "", "with --bursts, the shards with which the baseline's tenants are created")
	flag.BoolVar(&o.queries, "queries", true, "with --bursts, also compare queries")
	flag.IntVar(&o.deletions, "deletions", 0, "with --bursts, the number of deletions that the first tenant has, except on the baseline; they match no series")
	flag.IntVar(&o.times, "times", 3, "number of times to run each query or round of --heavy and of --aged packed, to refresh the dashboard, to run each cluster of --scaling, and to send four bursts with --bursts or --small-queries")
	installed, _ := exec.LookPath("prometheus")
	flag.StringVar(&o.prometheus, "prometheus", installed, "Prometheus binary to compare with; empty skips it")
	installed, _ = exec.LookPath("prometheus-node-exporter")
	flag.StringVar(&o.nodeExporter, "node-exporter", installed, "node exporter binary for --scraped")
	installed, _ = exec.LookPath("thanos")
	flag.StringVar(&o.thanos, "thanos", installed, "Thanos binary to compare with; empty skips it")
	if installed, _ = exec.LookPath("vmstorage"); installed != "" {
		installed = filepath.Dir(installed)
	}
	flag.StringVar(&o.victoriaMetrics, "victoriametrics", installed, "directory of the vmstorage, vminsert and vmselect binaries to compare with; empty skips them")
	installed, _ = exec.LookPath("victoria-metrics")
	flag.StringVar(&o.victoriaSingle, "victoria-metrics", installed, "the single-node binary to compare with in --sizes, and in --aged and --heavy if --victoriametrics is empty")
	flag.Parse()
	for n := range strings.SplitSeq(*nodes, ",") {
		i, err := strconv.Atoi(n)
		if err != nil {
			fmt.Fprintln(os.Stderr, "bench: --nodes:", err)
			os.Exit(2)
		}
		o.nodes = append(o.nodes, i)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	exitOn(run(ctx, o))
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	if o.dir, err = os.MkdirTemp("", "muster-bench"); err != nil {
		return err
	}
	if o.keep {
		progress("data in %s", o.dir)
	} else {
		defer os.RemoveAll(o.dir)
	}
	fmt.Printf("machine: %s; %s; servers and generator share it\n", machine(), runtime.Version())
	if o.history != "" {
		return measureHistory(ctx, o)
	}
	if o.durable != "" {
		return measureDurable(ctx, o)
	}
	if o.sizes != "" {
		return measureSizes(ctx, o)
	}
	if o.bursts != "" {
		return measureBursts(ctx, o)
	}
	if o.scaling != "" {
		return measureScaling(ctx, o)
	}
	if o.steady != "" {
		return measureSteady(ctx, o)
	}
	if o.aged != "" {
		return measureAged(ctx, o)
	}
	if o.heavy != "" {
		return measureHeavy(ctx, o)
	}
	if o.baseline != "" && !o.smallQueries {
		return errors.New("--baseline needs --aged, --bursts, --durable, --heavy, --scaling, --sizes, --small-queries or --steady, such as --bursts large")
	}
	if o.scraped > 0 {
		return besidePrometheus(ctx, o, measureScraped)
	}
	if o.rules {
		return besidePrometheus(ctx, o, measureRules)
	}
	if o.smallQueries {
		return besidePrometheus(ctx, o, measureSmallQueries)
	}
	if o.filters {
		return measureFilters(ctx, o)
	}
	if o.reads {
		fmt.Printf("reads: %d series, %d labels, %d samples each, %d times, replication factor %d\n\n", o.series, o.labels, readRounds, o.times, o.factor)
		return measureReads(ctx, o)
	}
	if o.dashboard {
		fmt.Printf("dashboard: %d panels of %d series over %v, %d at a time, %d times; %d samples per second to %d series, replication factor %d\n\n",
			panels, panelSeries, panelRange, panelsAtOnce, o.times, writeRate, o.series, o.factor)
		return measureDashboards(ctx, o)
	}
	fmt.Printf("load: %d series, %d labels, %d samples per request, %d requests in flight, %d rounds, replication factor %d\n\n",
		o.series, o.labels, o.perReq, o.inFlight, o.rounds, o.factor)
	if o.pairs {
		return measurePairs(ctx, o)
	}
	if o.urls != "" {
		return measureOthers(ctx, o)
	}
	return measureWrites(ctx, o)
}

// measureWrites runs the write benchmark against each cluster size and each installed peer.
func measureWrites(ctx context.Context, o options) error {
	var results []result
	for _, n := range o.nodes {
		fmt.Fprintf(os.Stderr, "%d nodes: ", n)
		r, err := measure(ctx, o, n)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		results = append(results, r)
	}
	for _, start := range o.peerClusters() {
		r, err := measurePeer(ctx, o, start)
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		results = append(results, r)
	}
	if err := printResults(results); err != nil {
		return err
	}
	for i, r := range results {
		// Thanos and VictoriaMetrics may store part of a request that they refuse, so queries may
		// count more samples than they acknowledged.
		if extra := r.counted - r.acked - r.warm; extra < 0 || extra > 0 && (i < len(o.nodes) || r.refused == 0) {
			return fmt.Errorf("%s: acknowledged %d samples, but queries count %d", r.name, r.acked+r.warm, r.counted)
		}
	}
	return nil
}

// measurePeer runs the write benchmark against a Thanos or VictoriaMetrics cluster.
func measurePeer(ctx context.Context, o options, start startPeerCluster) (r result, err error) {
	var p peer
	defer p.stop()
	first := time.Now().UnixMilli() - int64(o.rounds+4)*step
	err = start(&p, ctx, o, func(s *server) error {
		l, err := newLoad(s.targets, o)
		if err != nil {
			return err
		}
		defer l.Close()
		r = measureLoad(ctx, l, o, first, s.usage, sendNow)
		return nil
	})
	r.name = p.name
	if err == nil {
		r.counted, err = p.countSamples(ctx, time.UnixMilli(first))
	}
	return r, err
}

func printResults(results []result) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "server, nodes\tacked samples\tCPU-s per M samples\tsystem part\tacked/s\tp50\tp99\trefused\tcounted back\tRSS all\tfirst round CPU-s/M")
	for _, r := range results {
		fmt.Fprintf(w, "%s\t%d\t%.2f\t%.2f\t%.0f\t%v\t%v\t%d\t%d\t%d MiB\t%.1f\n", r.name, r.acked, r.cpu, r.system, r.rate,
			r.p50.Round(100*time.Microsecond), r.p99.Round(100*time.Microsecond), r.refused, r.counted, r.rss>>20, r.firstRound)
	}
	return w.Flush()
}

type result struct {
	name        string
	acked, warm int64
	refused     int64
	counted     int64
	cpu, system float64
	firstRound  float64
	rate        float64
	p50, p99    time.Duration
	rss         int64
}

const tenant = "bench"

func measure(ctx context.Context, o options, nodes int) (result, error) {
	f, err := startMuster(ctx, o, nodes)
	if err != nil {
		return result{}, err
	}
	defer f.Stop()
	l, err := newLoad(load.TargetsOf(f.Nodes), o)
	if err != nil {
		return result{}, err
	}
	defer l.Close()
	start := time.Now().UnixMilli() - int64(o.rounds+4)*step
	s := musterOf(f)
	r, err := measureMuster(ctx, f, l, o, start)
	if err != nil {
		return r, err
	}
	r.name = s.name
	r.counted, err = s.countSamples(ctx, time.UnixMilli(start))
	fmt.Fprintf(os.Stderr, "%d acknowledged, %d counted back\n", r.acked+r.warm, r.counted)
	return r, err
}

// measureOthers sends the same load to other receivers, for comparison.
func measureOthers(ctx context.Context, o options) error {
	var targets []load.Target
	for u := range strings.SplitSeq(o.urls, ",") {
		targets = append(targets, load.Target{Name: u, URL: u})
	}
	l, err := newLoad(targets, o)
	if err != nil {
		return err
	}
	start := time.Now().UnixMilli() - int64(o.rounds+4)*step
	r := measureLoad(ctx, l, o, start, func() fleet.Usage {
		var sum fleet.Usage
		for pid := range strings.SplitSeq(o.pids, ",") {
			if n, err := strconv.Atoi(pid); err == nil {
				add(&sum, n)
			}
		}
		return sum
	}, sendNow)
	r.name = fmt.Sprintf("other, %d", len(targets))
	return printResults([]result{r})
}

// step is the time between two samples of a series.
const step = 15_000

// measureLoad measures the cost of writes. It sends rounds of one sample per series: one round that
// creates the series, one warm-up round, and then the measured rounds. The warmUp callback sends the
// warm-up round, and may wait before and after it.
func measureLoad(ctx context.Context, l *load.Load, o options, start int64, usage func() fleet.Usage, warmUp func(send func())) result {
	at := func(round int) int64 { return start + int64(round)*step }
	before := usage()
	l.Closed(ctx, l.Rounds(0, 1, at))
	created := usage()
	warmUp(func() { l.Closed(ctx, l.Rounds(1, 2, at)) })
	warm := l.Take()
	settled, began := usage(), time.Now()
	l.Closed(ctx, l.Rounds(2, 2+o.rounds, at))
	wall := time.Since(began)
	// Include the work that servers do after the acknowledgement, such as the third replica's write.
	time.Sleep(time.Second)
	after := usage()
	writes := l.Take()
	refusals := append(warm.Refused(), writes.Refused()...)
	r := result{warm: warm.Samples(), acked: writes.Samples(), refused: int64(len(refusals)), rss: after.RSS}
	millions := float64(r.acked) / 1e6
	r.cpu = (after.CPU() - settled.CPU()).Seconds() / millions
	r.system = (after.System - settled.System).Seconds() / millions
	r.firstRound = (created.CPU() - before.CPU()).Seconds() / (float64(o.series) / 1e6)
	r.rate = float64(r.acked) / wall.Seconds()
	r.p50, r.p99 = writes.Quantile(0.5), writes.Quantile(0.99)
	if len(refusals) > 0 {
		fmt.Fprintf(os.Stderr, "first refusal: %d %.200s\n", refusals[0].Status, refusals[0].Says)
	}
	return r
}

func sendNow(send func()) { send() }

// newLoad returns the load of the given tenants, or of the benchmark's single tenant if none is given.
func newLoad(targets []load.Target, o options, tenants ...string) (*load.Load, error) {
	if len(tenants) == 0 {
		tenants = []string{tenant}
	}
	return load.New(load.Config{Tenants: tenants, Series: o.series, Labels: o.labels, PerRequest: o.perReq, InFlight: o.inFlight}, targets)
}

func progress(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

// add adds the resource usage of a process to sum. It ignores a process that has exited.
func add(sum *fleet.Usage, pid int) {
	u, err := fleet.UsageOf(pid)
	if err != nil {
		return
	}
	sum.User += u.User
	sum.System += u.System
	sum.RSS += u.RSS
}

// machine returns the CPU model and the number of cores.
func machine() string {
	name := "unknown CPU"
	if proc, err := procfs.NewDefaultFS(); err == nil {
		if all, err := proc.CPUInfo(); err == nil && len(all) > 0 {
			name = all[0].ModelName
		}
	}
	return fmt.Sprintf("%s, %d cores", name, runtime.NumCPU())
}
