package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

// With --heavy, muster and release 0.9.0 run at the same time. Samples are 30 s apart, with jitter, resets and gaps.
// The heads have 175 minutes of 20,000 buckets. PARTS selects among:
//
//   - three: all cases on three nodes, beside Prometheus 3 and VictoriaMetrics if they are installed. These systems
//     also have ten minutes of 100,000 counters, and 15 days of 300. Each case is a part too, such as rate-3h.
//   - five: the sum, quantile and topk of the buckets' rates, on five nodes.
//   - shards: those three cases on five nodes, after a change from one shard to all in the middle of the fill.
//   - repair: those three cases on three nodes, after one node has missed 25 minutes and has been repaired.
//   - million: the peak memory that a count of a million series charges on the first of three nodes.
//   - writes: the latency of ten writes per second on one node, beside a loop of the sum.
//
// In each of TIMES rounds, the systems take turns to repeat a query for half a second, without result caches. The
// first node gets all queries. CPU time is the mean, so that it includes garbage collection, less the idle use. Wall
// time is that of the fastest query; its limit needs two idle cores. Ratios are to the baseline. A missed limit fails
// the run.
//
// Every system must count all samples of its head, and return the expected number of series and points. Values must
// equal the baseline's: muster's in every bit, and Prometheus' up to rounding. Only topk may choose among equal values.

const (
	// heavyBurst is the least time for which a system repeats a query in one round.
	heavyBurst = 500 * time.Millisecond
	// bucketPeriod is the time that one request of aged.Buckets covers.
	bucketPeriod = 25 * time.Minute
)

var (
	heavyParts = []string{"three", "five", "shards", "repair", "million", "writes"}
	// Shorter blocks would make each replica cut its head at another sample of the fill.
	heavyFlags       = []string{"--memory-budget", "6GiB", "--tsdb.block-duration", "12h"}
	heavyTenantFlags = []string{"--out-of-order-window", "1d", "--shards", "all"}
)

// heavyRun is one part of the benchmark of heavy queries.
type heavyRun struct {
	options
	end      time.Time      // of the samples
	clusters []*fleet.Fleet // of the binary and of the baseline
	systems  []*server      // the clusters, then Prometheus and VictoriaMetrics if they are installed
	alike    int            // number of leading systems that return the same values
	senders  []*aged.Sender
	stops    []func()

	// Limits on the first row, as multiples of the baseline's cost. Zero means no limit.
	busiestLimit, wallLimit float64
}

func measureHeavy(ctx context.Context, o options) (failed error) {
	if o.baseline == "" || o.times < 1 {
		return errors.New("--heavy needs release 0.9.0 as --baseline, and --times of at least 1")
	}
	selected := strings.Split(o.heavy, ",")
	if o.heavy == "all" {
		selected = slices.Clone(heavyParts)
	}
	var queries []aged.HeavyQuery
	known := slices.Clone(heavyParts)
	for _, q := range aged.HeavyQueries() {
		known = append(known, q.Name)
		if slices.Contains(selected, "three") || slices.Contains(selected, q.Name) {
			queries = append(queries, q)
		}
	}
	if i := slices.IndexFunc(selected, func(name string) bool { return !slices.Contains(known, name) }); i >= 0 {
		return fmt.Errorf("--heavy: unknown part %q: use all, or some of %s", selected[i], strings.Join(known, ","))
	}
	if len(queries) > 0 {
		selected = append(selected, "three")
	}
	for _, name := range heavyParts {
		if !slices.Contains(selected, name) {
			continue
		}
		fmt.Printf("\nheavy queries, part %s: %s against %s\n", name, o.binary, o.baseline)
		r := heavyRun{options: o, end: time.Now().Truncate(aged.HeavyInterval)}
		r.dir = filepath.Join(o.dir, name)
		if err := r.measurePart(ctx, name, queries); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		}
	}
	return failed
}

// startClusters starts an empty cluster of each binary.
func (r *heavyRun) startClusters(ctx context.Context, nodes int, binaries []namedBinary, tenantFlags ...string) error {
	for _, b := range binaries {
		f, err := startMuster(ctx, b.options, nodes, heavyFlags...)
		if err != nil {
			return err
		}
		r.addCluster(b.name, f)
		if _, err := f.Nodes[0].CLI(ctx, slices.Concat([]string{"tenant", "create", tenant}, heavyTenantFlags, tenantFlags)...); err != nil {
			return err
		}
	}
	return nil
}

func (r *heavyRun) addCluster(name string, f *fleet.Fleet) {
	s := musterOf(f)
	s.name = fmt.Sprintf("%s, %d", name, len(f.Nodes))
	r.clusters = append(r.clusters, f)
	r.systems = append(r.systems, s)
	r.stops = append(r.stops, f.Stop)
}

func (r *heavyRun) addPeer() *peer {
	p := &peer{}
	r.systems = append(r.systems, &p.server)
	r.stops = append(r.stops, p.stop)
	return p
}

func (r *heavyRun) stop() {
	for _, stop := range r.stops {
		stop()
	}
}

// post sends a request to all systems at once.
func (r *heavyRun) post(ctx context.Context, body []byte) error {
	work, ctx := errgroup.WithContext(ctx)
	for _, s := range r.systems {
		work.Go(func() error { return postBody(ctx, s.targets[0], body) })
	}
	return work.Wait()
}

// fillBuckets writes aged.Buckets in periods. It calls the callback, if any, for each cluster before each period.
func (r *heavyRun) fillBuckets(ctx context.Context, before func(f *fleet.Fleet, period int) error) error {
	progress("writing %d series", aged.BucketSeries)
	sender := aged.Buckets(r.end, r.post)
	r.senders = append(r.senders, sender)
	for period := range int(aged.BucketsRange / bucketPeriod) {
		for i := 0; before != nil && i < len(r.clusters); i++ {
			if err := before(r.clusters[i], period); err != nil {
				return fmt.Errorf("%s: %w", r.systems[i].name, err)
			}
		}
		if err := sender.SendNext(ctx, bucketPeriod); err != nil {
			return err
		}
	}
	return nil
}

// fillCalls writes the last samples of aged.Calls.
func (r *heavyRun) fillCalls(ctx context.Context, series, samples int) error {
	progress("writing %d series", series)
	period := time.Duration(samples) * aged.HeavyInterval
	sender := aged.Calls(r.end.Add(-period), aged.HeavyInterval, series, 10_000/samples, r.post)
	r.senders = append(r.senders, sender)
	return sender.SendNext(ctx, period)
}

// countBack waits until each system returns all acknowledged samples.
func (r *heavyRun) countBack(ctx context.Context) error {
	for _, s := range r.systems {
		for _, sender := range r.senders {
			err := fleet.AwaitWithin(ctx, time.Minute, time.Second, func(ctx context.Context) error {
				_, err := sender.CountBack(func(expr string, _ time.Time) (int64, error) {
					body, _, err := s.ask(ctx, aged.HeavyQuery{Expr: expr}.Path(time.UnixMilli(sender.Present())))
					if err != nil {
						return 0, err
					}
					return fleet.SumOf(body)
				})
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return nil
}

// ask sends a query past the result cache. An incomplete or empty result, or a warning, is an error.
func (s *server) ask(ctx context.Context, path string) (body []byte, took time.Duration, _ error) {
	began := time.Now()
	a, err := fleet.Ask(ctx, client, http.MethodGet, s.url+path, map[string]string{"THANOS-TENANT": tenant, "Cache-Control": "no-store"}, nil)
	took = time.Since(began)
	if err != nil {
		return nil, 0, err
	}
	if isDeficient(a) || bytes.Contains(a.Body, []byte(`"warnings":`)) {
		return nil, 0, fmt.Errorf("failed, incomplete or empty result of %s: %d %.500s", path, a.Status, a.Body)
	}
	return a.Body, took, nil
}

// check returns an error if a system's response is wrong. The baseline's response is the reference.
func (r *heavyRun) check(q aged.HeavyQuery, system int, got, reference []byte) error {
	if err := q.CheckSize(got); err != nil {
		return err
	}
	if q == aged.CountAll() {
		var want int64
		for _, sender := range r.senders {
			want += sender.Active()
		}
		if counted, err := fleet.SumOf(got); err != nil || counted != want {
			return errors.Join(err, fmt.Errorf("counted %d series, want %d", counted, want))
		}
	}
	switch {
	case system < len(r.clusters):
		return q.Compare(got, reference, 0)
	case system < r.alike:
		return q.Compare(got, reference, aged.Rounding)
	default:
		return nil // VictoriaMetrics defines rate differently
	}
}

// heavyCost accumulates one system's cost of a query.
type heavyCost struct {
	processes []*server
	idle      []float64 // millicores of each process

	millis  []float64 // CPU time of each process, less its idle use
	queries int
	fastest time.Duration
}

// idleCosts returns an empty cost for each system. A process's idle use is the lowest of five short periods.
func (r *heavyRun) idleCosts(ctx context.Context) ([]heavyCost, error) {
	var all []*server
	for _, s := range r.systems {
		for _, pid := range s.pids {
			all = append(all, &server{name: s.name, pids: []int{pid}})
		}
	}
	idle := slices.Repeat([]float64{math.Inf(1)}, len(all))
	for range 5 {
		millis, took, err := cpuDuring(all, func() error { return fleet.Rest(ctx, 400*time.Millisecond) })
		if err != nil {
			return nil, err
		}
		for i := range idle {
			idle[i] = min(idle[i], millis[i]/took.Seconds())
		}
	}
	var costs []heavyCost
	for _, s := range r.systems {
		n := len(s.pids)
		costs = append(costs, heavyCost{processes: all[:n], idle: idle[:n], fastest: math.MaxInt64})
		all, idle = all[n:], idle[n:]
	}
	return costs, nil
}

// addBurst repeats a query for heavyBurst, and returns the responses without consecutive duplicates.
func (c *heavyCost) addBurst(ctx context.Context, s *server, path string) (bodies [][]byte, _ error) {
	millis, took, err := cpuDuring(c.processes, func() error {
		for began := time.Now(); time.Since(began) < heavyBurst; c.queries++ {
			body, wall, err := s.ask(ctx, path)
			if err != nil {
				return err
			}
			bodies = append(bodies, body)
			c.fastest = min(c.fastest, wall)
		}
		return fleet.Rest(ctx, burstTail)
	})
	for i := range millis {
		millis[i] -= c.idle[i] * took.Seconds()
		if c.millis != nil {
			millis[i] += c.millis[i]
		}
	}
	c.millis = millis
	return slices.CompactFunc(bodies, bytes.Equal), err
}

// measureQuery sends rounds of bursts to the systems in rotating order, and checks every response.
func (r *heavyRun) measureQuery(ctx context.Context, q aged.HeavyQuery, costs []heavyCost) error {
	path := q.Path(r.end)
	first := make([][]byte, len(r.systems)) // responses that are not measured
	for i, s := range r.systems {
		var err error
		if first[i], _, err = s.ask(ctx, path); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for round := range r.times {
		for turn := range r.systems {
			i := (round + turn) % len(r.systems)
			bodies, err := costs[i].addBurst(ctx, r.systems[i], path)
			if round == 0 {
				bodies = append(bodies, first[i])
			}
			for k := 0; err == nil && k < len(bodies); k++ {
				err = r.check(q, i, bodies[k], first[1])
			}
			if err != nil {
				return fmt.Errorf("%s: %w", r.systems[i].name, err)
			}
		}
	}
	return r.profile(ctx, r.clusters[0], filepath.Base(r.dir)+" "+q.Name, 7*time.Second, func() error {
		_, _, err := r.systems[0].ask(ctx, path)
		return err
	})
}

// measureQueries prints three tables. It returns an error for each wrong response and each missed limit.
func (r *heavyRun) measureQueries(ctx context.Context, queries []aged.HeavyQuery) (failed error) {
	if err := r.countBack(ctx); err != nil {
		return err
	}
	idle, err := r.idleCosts(ctx)
	if err != nil {
		return err
	}
	total, busiest, wall := r.newReport(), r.newReport(), r.newReport()
	for _, q := range queries {
		progress("measuring %s: %s", q.Name, q.Expr)
		costs := slices.Clone(idle)
		if err := r.measureQuery(ctx, q, costs); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", q.Name, err))
			continue
		}
		add := func(to *aged.Report, row aged.Row, figure func(heavyCost) float64) {
			var figures []float64
			for _, c := range costs {
				figures = append(figures, figure(c))
			}
			to.AddBurst(row, figures)
		}
		busiestRow, wallRow := aged.Row{Name: q.Name}, aged.Row{Name: q.Name}
		if slices.ContainsFunc(aged.ThreeHours(), func(first aged.HeavyQuery) bool { return first.Name == q.Name }) {
			busiestRow.Limit, wallRow.Limit = r.busiestLimit, r.wallLimit
		}
		add(total, q.Row, func(c heavyCost) float64 { return sumOf(c.millis) / float64(c.queries) })
		add(busiest, busiestRow, func(c heavyCost) float64 { return slices.Max(c.millis) / float64(c.queries) })
		add(wall, wallRow, func(c heavyCost) float64 { return 1000 * c.fastest.Seconds() })
	}
	return errors.Join(failed,
		printTable("mean CPU time of all processes", total),
		printTable("mean CPU time of the busiest process", busiest),
		printTable("wall time of the fastest query", wall))
}

func (r *heavyRun) newReport() *aged.Report {
	report := &aged.Report{HasReference: true}
	for _, s := range r.systems {
		report.Systems = append(report.Systems, s.name)
	}
	return report
}

func printTable(title string, report *aged.Report) error {
	fmt.Printf("\n%s\n\n", title)
	if err := report.Print(os.Stdout); err != nil {
		return fmt.Errorf("%s:\n%w", title, err)
	}
	return nil
}
