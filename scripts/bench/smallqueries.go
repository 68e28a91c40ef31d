package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	smallHosts  = 100 // each has one series of every metric
	smallRounds = int(time.Hour/time.Millisecond) / step
	smallBurst  = 12 * panels // queries per burst
)

// smallQuery is a kind of query that reads the rate of one series.
type smallQuery struct {
	name   string
	points int // 1 means an instant query
	atOnce int
}

var smallQueries = []smallQuery{{"panels of one host", smallRounds, panelsAtOnce}, {"lone query", 1, 1}}

// hostSelector selects one series of the load generator. The host must be less than 250.
func hostSelector(metric string, host int) string {
	return fmt.Sprintf(`%s{instance="10.12.0.%d:8080"}`, metric, host)
}

// path returns the i-th request for samples up to end, in Unix seconds.
func (q smallQuery) path(i int, end int64) string {
	expr := url.QueryEscape("rate(" + hostSelector(load.Name(i%panels), i/panels%smallHosts) + "[5m])")
	if q.points == 1 {
		return fmt.Sprintf("/api/v1/query?query=%s&time=%d", expr, end)
	}
	return fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=%d", expr, end-int64(q.points-1)*step/1000, end, step/1000)
}

// burst sends the queries of a burst. Each refresh of the panels goes to the next node.
func (q smallQuery) burst(ctx context.Context, nodes []*server, burst int, end int64) error {
	for first := burst * smallBurst; first < (burst+1)*smallBurst; first += panels {
		var work errgroup.Group
		work.SetLimit(q.atOnce)
		for i := range load.From(first, panels) {
			work.Go(func() error {
				_, err := nodes[first/panels%len(nodes)].get(ctx, q.path(i, end), io.Discard)
				return err
			})
		}
		if err := work.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// warmUp checks one result of each node, and sends a burst.
func (q smallQuery) warmUp(ctx context.Context, nodes []*server, end int64) error {
	for _, s := range nodes {
		all, err := s.results(ctx, q.path(0, end))
		if err != nil {
			return err
		}
		if len(all) != 1 || len(all[0].Values) != q.points {
			return fmt.Errorf("%s returned %v, want one series of %d points", s.name, all, q.points)
		}
	}
	return q.burst(ctx, nodes, 0, end)
}

// results returns the series of a query.
func (s *server) results(ctx context.Context, path string) ([]fleet.Result, error) {
	var body bytes.Buffer
	if _, err := s.get(ctx, path, &body); err != nil {
		return nil, err
	}
	return fleet.Results(body.Bytes())
}

func serversOf(f *fleet.Fleet) (nodes []*server) {
	for _, n := range f.Nodes {
		nodes = append(nodes, &server{name: n.Name, url: "http://" + n.Write})
	}
	return nodes
}

// startSmallQueryPeer starts Prometheus or a cluster of the baseline, and returns it with its nodes.
func startSmallQueryPeer(ctx context.Context, o options, size int) (whole *server, nodes []*server, stop func(), err error) {
	if o.baseline == "" {
		var p peer
		if err := p.startPrometheus(ctx, o); err != nil {
			p.stop()
			return nil, nil, nil, err
		}
		return &p.server, []*server{&p.server}, p.stop, nil
	}
	o.binary = o.baseline
	o.dir = filepath.Join(o.dir, "baseline")
	f, err := startMuster(ctx, o, size)
	if err != nil {
		return nil, nil, nil, err
	}
	whole = musterOf(f)
	whole.name = "the baseline"
	return whole, serversOf(f), f.Stop, nil
}

// measureSmallQueries compares the CPU time of a cluster with that of Prometheus, or of a cluster of the baseline,
// by alternating bursts without writes.
func measureSmallQueries(ctx context.Context, o options, nodes int) error {
	if o.times < 2 {
		return fmt.Errorf("--times is %d, but a confidence interval needs at least 2", o.times)
	}
	other, otherNodes, stop, err := startSmallQueryPeer(ctx, o, nodes)
	if err != nil {
		return err
	}
	defer stop()
	f, err := startMuster(ctx, o, nodes)
	if err != nil {
		return err
	}
	defer f.Stop()
	const rounds = smallRounds + readRounds
	end := time.Now().Unix()
	servers := []*server{musterOf(f), other}
	for _, s := range servers {
		if err := fill(ctx, o, s, slices.Collect(load.From(0, smallHosts*load.Names)), end*1000-int64(rounds)*step, rounds); err != nil {
			return err
		}
	}
	sides := [2][]*server{serversOf(f), otherNodes}
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintf(w, "rate of one series\tpoints\tat once\tCPU of %d nodes\tof %s\tratio\t%.0f %% confidence interval\n", nodes, other.name, 100*confidence)
	for _, q := range smallQueries {
		if err := errors.Join(q.warmUp(ctx, sides[0], end), q.warmUp(ctx, sides[1], end)); err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
		send := func(side, burst int) error { return q.burst(ctx, sides[side], burst, end) }
		seconds, err := alternate(o.times, send, func(side int) (time.Duration, error) { return servers[side].usage().CPU(), nil })
		if err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
		e := estimateRatio(seconds[0], seconds[1])
		thousands := float64(2*o.times*smallBurst) / 1000
		fmt.Fprintf(w, "%s\t%d\t%d\t%.2f ms\t%.2f ms\t%.2f\t%.2f to %.2f\n",
			q.name, q.points, q.atOnce, sumOf(seconds[0])/thousands, sumOf(seconds[1])/thousands, e.ratio, e.low, e.high)
		if err := o.profile(ctx, f, q.name, 12*time.Second, func() error { return send(0, 0) }); err != nil {
			return err
		}
	}
	return nil
}
