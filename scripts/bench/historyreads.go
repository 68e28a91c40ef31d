package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/history"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	yearBlocks, yearBlockRange = 183, 48 * time.Hour
	year, month                = yearBlocks * yearBlockRange, 15 * yearBlockRange
	historyInterval            = 15 * time.Second

	// The panel reads groups of adjacent series of one metric. Unread series follow each group in the
	// chunk file, so that neither reader gets two groups with one request.
	panelMetric, panelGroups, groupSeries, groupPadding = 0, 4, 8, 32
	adjacentMetric, adjacentSeries                      = 1, 250
)

// The required figures.
const maxColdRequests, maxColdMB, maxAnonymousMiB, maxQueryRatio = 3500, 2000, 256, 1.5

// historyReads compares a node that reads the bucket with a node that uses a Store Gateway.
type historyReads struct {
	*historyBench
	proxy              *history.Proxy
	direct, viaGateway *server
}

func (h *historyBench) measureReads(ctx context.Context) error {
	if h.thanos == "" {
		return errors.New("--history reads needs thanos on the PATH")
	}
	stride := h.series / load.Names / panelGroups
	spec := history.Spec{Series: h.series, Start: historyEnd.Add(-yearBlockRange), Duration: yearBlockRange, Interval: historyInterval}
	spec.IsStored = func(metric, pod int) bool {
		return metric == panelMetric && pod%stride < groupSeries+groupPadding || metric == adjacentMetric && pod < adjacentSeries
	}
	proxy, err := h.minio.StartProxy(ctx, h.dir, spec, yearBlocks)
	if err != nil {
		return err
	}
	defer proxy.Close()
	fmt.Printf("\nreads: %d blocks of %d series, %v per request; bytes of a block: %v\n", yearBlocks, h.series, history.Latency, proxy.Original.Thanos.Files)
	free, err := freeAddresses(ctx, 2)
	if err != nil {
		return err
	}
	var gateway peer
	defer gateway.stop()
	err = gateway.start(ctx, free[0], h.thanos, "store", "--http-address="+free[0], "--grpc-address="+free[1],
		"--data-dir="+filepath.Join(h.dir, "store"), "--objstore.config="+proxy.Config(), quiet)
	if err != nil {
		return err
	}
	fmt.Printf("start of the gateway: %d requests, %d MB, CPU %v\n", proxy.Requests.Load(), proxy.Bytes.Load()/1e6, gateway.usage().CPU())
	r := &historyReads{historyBench: h, proxy: proxy, direct: &server{name: "direct"}, viaGateway: &server{name: "gateway", pids: gateway.pids}}
	for s, args := range map[*server][]string{r.direct: nil, r.viaGateway: {"--store-gateway.address", free[1], "--store-gateway.timeout", "5m"}} {
		args = append(args, "--memory-budget", "1GiB", "--objstore.config", proxy.Config())
		f, err := fleet.Start(ctx, fleet.Config{Binary: h.binary, Dir: filepath.Join(h.dir, s.name), Nodes: 1, Factor: 1, Args: args})
		if err != nil {
			return err
		}
		defer f.Stop()
		if err := s.readHistoryOn(ctx, f.Nodes[0]); err != nil {
			return err
		}
	}
	pods := spec.Pods()
	var panelPods []labels.Labels
	for group := range slices.Chunk(pods, stride) {
		panelPods = append(panelPods, group[:groupSeries]...)
	}
	panel := selectorOf(panelMetric, panelPods)
	if err := r.readYear(ctx, panel); err != nil {
		return err
	}
	return r.readMonth(ctx, panel, pods)
}

// readHistoryOn adds a node to the server, creates the tenant and waits for a listing of the bucket.
func (s *server) readHistoryOn(ctx context.Context, n *fleet.Node) error {
	s.url, s.tenant = "http://"+n.Write, history.Tenant
	s.pids = append(s.pids, n.PID())
	if _, err := n.CLI(ctx, "tenant", "create", history.Tenant); err != nil {
		return err
	}
	if _, err := n.CLI(ctx, "settings", "set", "query_timeout=10m"); err != nil { // for a busy machine
		return err
	}
	return fleet.AwaitWithin(ctx, time.Minute, time.Second, func(ctx context.Context) error {
		a, err := n.Admin(ctx, http.MethodPost, "/api/v1/imports/"+history.Tenant, nil, nil)
		if err == nil && a.Status != http.StatusOK {
			return fmt.Errorf("list the bucket: %d %s", a.Status, a.Body)
		}
		return err
	})
}

// selectorOf selects pods as a dashboard does. The namespace's postings list has all series of a block.
func selectorOf(metric int, pods []labels.Labels) string {
	var names []string
	for _, ls := range pods {
		names = append(names, ls.Get("pod"))
	}
	return fmt.Sprintf("%s{namespace=%q, pod=~%q}", load.Name(metric), pods[0].Get("namespace"), strings.Join(names, "|"))
}

// historyPath returns a range query whose steps divide the last part of the history.
func historyPath(expr string, length, step time.Duration) string {
	return "/api/v1/query_range?" + url.Values{
		"query": {expr}, "step": {fmt.Sprint(step.Seconds())},
		"start": {historyEnd.Add(step - length).Format(time.RFC3339)}, "end": {historyEnd.Format(time.RFC3339)},
	}.Encode()
}

// historyCost is the cost and the response of one query.
type historyCost struct {
	requests, bytes, memory int64
	cpu, took               time.Duration
	body                    []byte
}

func (c historyCost) String() string {
	return fmt.Sprintf("%d requests, %d MB, CPU %v, duration %v, peak anonymous memory %d MiB", c.requests, c.bytes/1e6, c.cpu, c.took.Round(time.Millisecond), c.memory>>20)
}

func (s *server) anonymousMemory() (sum int64, _ error) {
	for _, pid := range s.pids {
		used, err := fleet.OwnMemoryOf(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

func (r *historyReads) query(ctx context.Context, s *server, path string) (historyCost, error) {
	r.proxy.Requests.Store(0)
	r.proxy.Bytes.Store(0)
	var body bytes.Buffer
	before, began := s.usage().CPU(), time.Now()
	memory, err := peakDuring(s.anonymousMemory, func() error {
		_, err := s.get(ctx, path, &body)
		return err
	})
	if err != nil {
		return historyCost{}, fmt.Errorf("%s: %w", s.name, err)
	}
	return historyCost{r.proxy.Requests.Load(), r.proxy.Bytes.Load(), memory, s.usage().CPU() - before, time.Since(began), body.Bytes()}, nil
}

// compare runs a query both ways, and returns an error unless the results are equal and not empty.
func (r *historyReads) compare(ctx context.Context, path string) (direct, viaGateway historyCost, err error) {
	direct, err = r.query(ctx, r.direct, path)
	if err != nil {
		return direct, viaGateway, err
	}
	viaGateway, err = r.query(ctx, r.viaGateway, path)
	if err != nil {
		return direct, viaGateway, err
	}
	got, gotErr := fleet.Results(direct.body)
	want, wantErr := fleet.Results(viaGateway.body)
	if len(got) == 0 || !reflect.DeepEqual(got, want) {
		err = fmt.Errorf("the results are empty or differ: %.300s directly, and %.300s through the gateway", direct.body, viaGateway.body)
	}
	return direct, viaGateway, errors.Join(err, gotErr, wantErr)
}

func (r *historyReads) readYear(ctx context.Context, panel string) error {
	const step = 12 * time.Hour
	costs := map[string]historyCost{}
	for _, state := range []string{"cold", "warm"} {
		c, err := r.query(ctx, r.direct, historyPath("rate("+panel+"[12h])", year, step))
		if err != nil {
			return fmt.Errorf("year panel: %w", err)
		}
		fmt.Printf("year panel, %s: %v\n", state, c)
		costs[state] = c
	}
	r.require("requests of the cold panel", float64(costs["cold"].requests), maxColdRequests)
	r.require("MB of the cold panel", float64(costs["cold"].bytes)/1e6, maxColdMB)
	r.require("requests of the warm panel", float64(costs["warm"].requests), 0)
	r.require("MiB of anonymous memory", float64(max(costs["cold"].memory, costs["warm"].memory))/(1<<20), maxAnonymousMiB)
	counted, err := r.query(ctx, r.direct, historyPath("count_over_time("+panel+"[12h])", year, step))
	if err != nil {
		return err
	}
	const want = panelGroups * groupSeries * int64(year/historyInterval)
	got, err := fleet.SumOf(counted.body)
	if err == nil && got != want {
		return fmt.Errorf("the year panel has %d samples, want %d", got, want)
	}
	return err
}

func (r *historyReads) readMonth(ctx context.Context, panel string, pods []labels.Labels) error {
	adjacent := selectorOf(adjacentMetric, pods[:adjacentSeries])
	fmt.Printf("a month in steps of an hour: CPU time, direct / node and gateway, medians of %d alternating runs\n", r.times)
	for _, q := range []struct{ name, expr string }{
		{"max_over_time of 8 series", "max_over_time(" + selectorOf(adjacentMetric, pods[:groupSeries]) + "[1h])"},
		{"values of the panel", panel},
		{"rate of the panel", "rate(" + panel + "[1h])"},
		{"sum of 250 rates", "sum(rate(" + adjacent + "[1h]))"},
	} {
		var directCPU, gatewayCPU []time.Duration
		for i := range r.times {
			direct, viaGateway, err := r.compare(ctx, historyPath(q.expr, month, time.Hour))
			if err != nil {
				return fmt.Errorf("%s: %w", q.name, err)
			}
			if i == 0 {
				fmt.Printf("  first run, direct: %v\n  first run, node and gateway: %v\n", direct, viaGateway)
			}
			directCPU = append(directCPU, direct.cpu)
			gatewayCPU = append(gatewayCPU, viaGateway.cpu)
		}
		direct, viaGateway := load.Quantile(directCPU, 0.5), load.Quantile(gatewayCPU, 0.5)
		r.require(fmt.Sprintf("%s, %v / %v", q.name, direct, viaGateway), direct.Seconds()/viaGateway.Seconds(), maxQueryRatio)
	}
	return nil
}
