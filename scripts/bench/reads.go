package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// readRounds is how many samples each series has when it is read: five minutes.
const readRounds = 20

// reads lists the benchmarked queries, each as a Prometheus API path and a parameter. The
// first query runs only once: it makes the server sort all series, and later queries reuse that order.
var reads = []read{
	{"first count", "query", "query", `count({__name__=~".+"})`},
	{"count", "query", "query", `count({__name__=~".+"})`},
	{"sum by", "query", "query", `sum by (job) ({__name__=~".+"})`},
	{"rate", "query", "query", `sum(rate({__name__="` + load.Name(0) + `"}[5m]))`},
	{"series", "series", "match[]", `{__name__=~".+"}`},
	{"label values", "label/pod/values", "match[]", `{__name__=~".+"}`},
}

type read struct{ name, path, parameter, value string }

// pathAfter returns the request's path for series that have readRounds samples from the start timestamp on.
func (q read) pathAfter(start int64) string {
	at := strconv.FormatInt((start+readRounds*step)/1000, 10)
	return "/api/v1/" + q.path + "?" + url.Values{q.parameter: {q.value}, "time": {at}}.Encode()
}

// cost is the resource usage of one read, summed over all processes of a server.
type cost struct {
	wall, cpu time.Duration
	memory    int64 // peak growth of the resident memory
}

// reading holds the state of the query benchmark, which compares servers that hold the
// same series.
type reading struct {
	options
	start  int64     // timestamp of the first samples
	beside []*server // the Prometheus server to compare with, if it is installed
	table  io.Writer
	failed error // errors of failed reads, which do not stop the run
}

// measureReads writes the same series to Prometheus, to the other projects' clusters and to each
// muster cluster. Prometheus runs throughout, and is queried alternately with each cluster.
func measureReads(ctx context.Context, o options) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "server, nodes\tread\ttime\tCPU\tmemory\tPrometheus' time\tCPU\tmemory\ttime against it\tCPU")
	r := reading{options: o, start: time.Now().UnixMilli() - readRounds*step, table: w}
	if o.prometheus != "" {
		var p peer
		defer p.stop()
		if err := p.startPrometheus(ctx, o); err != nil {
			return fmt.Errorf("%s: %w", o.prometheus, err)
		}
		if err := r.fill(ctx, &p.server); err != nil {
			return err
		}
		r.beside = append(r.beside, &p.server)
	}
	if slices.Max(o.nodes) > 1 {
		for _, start := range o.peerClusters() {
			if err := r.readPeer(ctx, start); err != nil {
				return err
			}
		}
	}
	for _, nodes := range o.nodes {
		if err := r.readCluster(ctx, nodes); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return r.failed
}

func (r *reading) fill(ctx context.Context, s *server) error {
	return fill(ctx, r.options, s, slices.Collect(load.From(0, r.series)), r.start, readRounds)
}

// read measures each benchmark query on the server s, and prints a table row per query.
func (r *reading) read(ctx context.Context, s *server) {
	for i, q := range reads {
		times := r.times
		if i == 0 {
			times = 1
		}
		costs, err := inTurn(ctx, times, append([]*server{s}, r.beside...), q.pathAfter(r.start))
		if err != nil {
			r.failed = errors.Join(r.failed, fmt.Errorf("%s: %w", q.name, err))
			fmt.Fprintf(r.table, "%s\t%s\tfailed%s\n", s.name, q.name, strings.Repeat("\t", 7))
			continue
		}
		prometheus := "\t\t\t\t"
		if len(costs) > 1 {
			prometheus = costs[1].String() + "\t" + costs[0].against(costs[1])
		}
		fmt.Fprintf(r.table, "%s\t%s\t%v\t%s\n", s.name, q.name, costs[0], prometheus)
	}
}

func (r *reading) readPeer(ctx context.Context, start startPeerCluster) error {
	var p peer
	defer p.stop()
	if err := start(&p, ctx, r.options, func(s *server) error { return r.fill(ctx, s) }); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	r.read(ctx, &p.server)
	return nil
}

func (r *reading) readCluster(ctx context.Context, nodes int) error {
	f, err := startMuster(ctx, r.options, nodes)
	if err != nil {
		return err
	}
	defer f.Stop()
	own := musterOf(f)
	if err := r.fill(ctx, own); err != nil {
		return err
	}
	r.read(ctx, own)
	chunks := 0
	door, err := (&server{pids: own.pids[:1]}).measure(r.times, func() error {
		chunks = 0
		return f.Nodes[0].Series(ctx, &storepb.SeriesRequest{
			MaxTime: math.MaxInt64, ResponseBatchSize: 64, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "__name__", Value: ".+"}},
		}, func(s *storepb.Series) error { chunks += len(s.GetChunks()); return nil })
	})
	fmt.Fprintf(r.table, "%s\tStoreAPI\t%v\t%.0f chunks/CPU-s\t\t\t\t\n", own.name, door, float64(chunks)/door.cpu.Seconds())
	return err
}

// minTurn is the minimum duration of one measurement, because the kernel reports CPU time in units
// of 10 ms.
const minTurn = 300 * time.Millisecond

// inTurn sends the request to each server in turn, repeats that the given number of times, and
// returns each server's mean cost. The responses must be about equally long.
func inTurn(ctx context.Context, times int, servers []*server, path string) ([]cost, error) {
	costs, sizes := make([]cost, len(servers)), make([]int64, len(servers))
	for range times {
		for i, s := range servers {
			c, err := s.measure(1, func() (err error) {
				sizes[i], err = s.get(ctx, path, io.Discard)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", s.name, err)
			}
			costs[i] = cost{costs[i].wall + c.wall/time.Duration(times), costs[i].cpu + c.cpu/time.Duration(times), max(costs[i].memory, c.memory)}
			if !similarLength(sizes[0], sizes[i]) {
				return nil, fmt.Errorf("%s responded with %d bytes, %s with %d", servers[0].name, sizes[0], s.name, sizes[i])
			}
		}
	}
	return costs, nil
}

// measure runs the read callback at least the given number of times, and returns the mean time and
// CPU time per call and the peak memory growth.
func (s *server) measure(least int, read func() error) (c cost, err error) {
	before, began, calls := s.usage(), time.Now(), 0
	done, peak := make(chan struct{}), make(chan int64)
	go func() {
		for most := before.RSS; ; most = max(most, s.usage().RSS) {
			select {
			case <-done:
				peak <- most
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	for ; err == nil && (calls < least || time.Since(began) < minTurn); calls++ {
		err = read()
	}
	c.wall = time.Since(began) / time.Duration(calls)
	close(done)
	c.memory = <-peak - before.RSS
	c.cpu = (s.usage().CPU() - before.CPU()) / time.Duration(calls)
	return c, err
}

// String formats the cost as three table columns.
func (c cost) String() string {
	return fmt.Sprintf("%v\t%v\t+%d MiB", short(c.wall), short(c.cpu), c.memory>>20)
}

// against formats two table columns: the ratios of c's wall time and CPU time to those
// of the given cost.
func (c cost) against(other cost) string {
	return ratio(c.wall, other.wall) + "\t" + ratio(c.cpu, other.cpu)
}

func ratio(a, b time.Duration) string { return fmt.Sprintf("%.2f", a.Seconds()/b.Seconds()) }

func short(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
