package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Each dashboard panel shows the rate of one metric for the first panelSeries pods.
const (
	panels       = 30
	panelSeries  = 200
	panelPods    = `api-server-7c9f8d6b5-00[01]..`
	panelRange   = 6 * time.Hour
	panelStep    = time.Minute
	panelsAtOnce = 6 // concurrent requests, as in a browser
	refreshEvery = 15 * time.Second
	writeRate    = 50_000 // samples per second
)

// dashboard holds the results of the dashboard benchmark for one server.
type dashboard struct {
	server         string
	blocks         int
	panels         []time.Duration
	cpu            time.Duration // CPU time per refresh, excluding the cost of the concurrent writes
	before, during load.Answers
}

// measureDashboards runs the dashboard benchmark against Prometheus and each cluster. Only one of
// them runs at a time, because writes to one would delay the others.
func measureDashboards(ctx context.Context, o options) error {
	if o.series < panelSeries*load.Names || o.labels < 9 {
		return fmt.Errorf("--dashboard needs at least --series %d and --labels 9", panelSeries*load.Names)
	}
	var all []dashboard
	if o.prometheus != "" {
		d, err := prometheusDashboard(ctx, o)
		if err != nil {
			return fmt.Errorf("%s: %w", o.prometheus, err)
		}
		all = append(all, d)
	}
	for _, nodes := range o.nodes {
		d, err := musterDashboard(ctx, o, nodes)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		all = append(all, d)
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "server, nodes\tblocks\tCPU per refresh\tpanel p50\tp99\tagainst Prometheus\twrites' p99 before\tduring\tagainst before\trefused")
	for _, d := range all {
		p99, before, during, against := load.Quantile(d.panels, 0.99), d.before.Quantile(0.99), d.during.Quantile(0.99), ""
		if o.prometheus != "" {
			against = ratio(p99, load.Quantile(all[0].panels, 0.99))
		}
		fmt.Fprintf(w, "%s\t%d\t%v\t%v\t%v\t%s\t%v\t%v\t%s\t%d\n", d.server, d.blocks, short(d.cpu), short(load.Quantile(d.panels, 0.5)), short(p99), against,
			short(before), short(during), ratio(during, before), len(d.before.Refused())+len(d.during.Refused()))
	}
	return w.Flush()
}

func prometheusDashboard(ctx context.Context, o options) (dashboard, error) {
	var p peer
	defer p.stop()
	if err := p.startPrometheus(ctx, o); err != nil {
		return dashboard{}, err
	}
	start, err := fillHistory(ctx, o, &p.server)
	if err != nil {
		return dashboard{}, err
	}
	return watch(ctx, o, &p.server, start)
}

// musterDashboard runs the dashboard benchmark on a muster cluster. It writes the historical
// samples with a 24-hour block duration, and then restarts the nodes with the default duration.
// Nodes compact the head by the wall clock, so with the default they would compact a block range
// while it is still being written, and store the rest of it as late samples.
func musterDashboard(ctx context.Context, o options, nodes int) (dashboard, error) {
	const setting = "MUSTER_TSDB_BLOCK_DURATION"
	if err := os.Setenv(setting, "24h"); err != nil {
		return dashboard{}, err
	}
	f, err := startMuster(ctx, o, nodes)
	if err != nil {
		return dashboard{}, err
	}
	defer f.Stop()
	start, err := fillHistory(ctx, o, musterOf(f))
	if err := errors.Join(err, os.Unsetenv(setting)); err != nil {
		return dashboard{}, err
	}
	for _, n := range f.Nodes {
		n.Stop()
		// Rebuild the head chunks from the WAL, so that they end at the default block boundaries.
		chunks, _ := filepath.Glob(filepath.Join(n.Dir, "tenants", "*", "chunks_head"))
		if len(chunks) != 1 {
			return dashboard{}, fmt.Errorf("%s has the chunks of %d tenants, want one", n.Name, len(chunks))
		}
		if err := os.RemoveAll(chunks[0]); err != nil {
			return dashboard{}, err
		}
		if err := n.Start(ctx); err != nil {
			return dashboard{}, err
		}
		if err := n.AwaitReady(ctx); err != nil {
			return dashboard{}, err
		}
	}
	if err := f.Settle(ctx); err != nil {
		return dashboard{}, err
	}
	return watch(ctx, o, musterOf(f), start)
}

// fillHistory writes past samples for the series that the panels show, and returns the first
// timestamp.
func fillHistory(ctx context.Context, o options, s *server) (start time.Time, err error) {
	var series []int
	for i := range panelSeries * load.Names {
		if i%load.Names < panels {
			series = append(series, i)
		}
	}
	rounds := int(panelRange.Milliseconds()/step) + readRounds // extra samples per series, to fill the range of the first rate() evaluation
	start = time.Now().Add(-time.Duration(rounds) * step * time.Millisecond)
	return start, fill(ctx, o, s, series, start.UnixMilli(), rounds)
}

// watch measures write latency and CPU time under a constant write load, first without dashboard
// queries and then for the same duration with them.
func watch(ctx context.Context, o options, s *server, start time.Time) (d dashboard, err error) {
	l, err := newLoad(s.targets, o)
	if err != nil {
		return d, err
	}
	defer l.Close()
	l.Closed(ctx, l.Rounds(0, 1, l.Now))
	stop := l.Open(ctx, writeRate, 1)
	defer stop()
	// Wait long enough for every node to check whether its head needs compaction.
	if err := fleet.Rest(ctx, 15*time.Second); err != nil {
		return d, err
	}
	if err := warmUp(ctx, s, start); err != nil {
		return d, err
	}
	l.Take()
	began := s.usage().CPU()
	if err := fleet.Rest(ctx, time.Duration(o.times)*refreshEvery); err != nil {
		return d, err
	}
	d.server, d.before = s.name, l.Take()
	middle := s.usage().CPU()
	for range o.times {
		next := time.Now().Add(refreshEvery)
		took, err := refresh(ctx, s)
		if err := errors.Join(err, fleet.Rest(ctx, time.Until(next))); err != nil {
			return d, err
		}
		d.panels = append(d.panels, took...)
	}
	d.cpu = (s.usage().CPU() - middle - (middle - began)) / time.Duration(o.times)
	stop()
	d.during, d.blocks = l.Take(), countBlocks(s.dir)
	return d, nil
}

// warmUp waits until the historical samples have been compacted into blocks, checks one panel's
// result, and refreshes the dashboard once.
func warmUp(ctx context.Context, s *server, start time.Time) error {
	// muster and Prometheus both write a two-hour block at most 72 minutes after the end of its
	// time range.
	const window, delay = 2 * time.Hour, 72 * time.Minute
	due := int(time.Now().Add(-delay).Truncate(window).Sub(start.Truncate(window)) / window)
	if err := fleet.AwaitWithin(ctx, 3*time.Minute, time.Second, func(context.Context) error {
		if n := countBlocks(s.dir); n < due {
			return fmt.Errorf("%d of %d blocks are written", n, due)
		}
		return nil
	}); err != nil {
		return err
	}
	var answer bytes.Buffer
	if _, err := s.get(ctx, panelPath(0, time.Now()), &answer); err != nil {
		return err
	}
	all, err := fleet.Results(answer.Bytes())
	if err != nil {
		return err
	}
	points := 0
	for _, r := range all {
		points += len(r.Values)
	}
	if want := panelSeries * int(panelRange/panelStep+1); points != want {
		return fmt.Errorf("a panel has %d of %d points", points, want)
	}
	_, err = refresh(ctx, s)
	return err
}

func countBlocks(dir string) (n int) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "meta.json" && filepath.Ext(filepath.Dir(path)) != ".tmp-for-creation" {
			n++
		}
		return nil
	})
	return n
}

// refresh queries all panels, and returns each panel's latency from request to last byte.
func refresh(ctx context.Context, s *server) ([]time.Duration, error) {
	took, end := make([]time.Duration, panels), time.Now()
	var work errgroup.Group
	work.SetLimit(panelsAtOnce)
	for i := range panels {
		work.Go(func() error {
			began := time.Now()
			_, err := s.get(ctx, panelPath(i, end), io.Discard)
			took[i] = time.Since(began)
			return err
		})
	}
	return took, work.Wait()
}

func panelPath(panel int, end time.Time) string {
	return "/api/v1/query_range?" + url.Values{
		"query": {fmt.Sprintf(`rate(%s{pod=~%q}[5m])`, load.Name(panel), panelPods)},
		"start": {strconv.FormatInt(end.Add(-panelRange).Unix(), 10)},
		"end":   {strconv.FormatInt(end.Unix(), 10)},
		"step":  {fmt.Sprint(panelStep.Seconds())},
	}.Encode()
}
