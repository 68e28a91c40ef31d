package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	heavyCalls = 100_000 // series
	// faultPeriod is the period of the fill before which the shards change, or during which a node is down.
	faultPeriod = 3
	// countLimitMiB is the most memory that a count of a million series may charge on the querying node.
	countLimitMiB = 250

	// Beside the queries, heavyCalls series get a sample every liveInterval, in liveRequests requests.
	liveInterval = 15 * time.Second
	liveRequests = 150
)

// measurePart runs one of heavyParts. The queries are the selected cases of the part three.
func (r *heavyRun) measurePart(ctx context.Context, name string, queries []aged.HeavyQuery) (err error) {
	defer r.stop()
	firstRow := aged.ThreeHours()
	for i := range firstRow {
		firstRow[i].Limit = 0 // it applies to three undisturbed nodes
	}
	switch name {
	case "million":
		return r.measureMillion(ctx)
	case "writes":
		return r.measureWrites(ctx)
	case "three":
		r.wallLimit = 0.25
		err = r.prepareThree(ctx)
	case "five":
		r.busiestLimit, queries = 0.15, firstRow
		if err = r.startClusters(ctx, 5, r.musters()); err == nil {
			err = r.fillBuckets(ctx, nil)
		}
	case "shards":
		queries, err = firstRow, r.prepareShards(ctx)
	case "repair":
		queries, err = firstRow, r.prepareRepair(ctx)
	}
	if err != nil {
		return err
	}
	return r.measureQueries(ctx, queries)
}

// prepareThree starts all systems with the blocks of 15 days, and fills their heads.
func (r *heavyRun) prepareThree(ctx context.Context) (err error) {
	days := aged.CPUDays(r.end)
	if r.data == "" {
		r.data = r.dir
	}
	for _, b := range r.musters() {
		b.tenantFlags = heavyTenantFlags
		c, err := startAgedCluster(ctx, b.options, days, peerNodes, heavyFlags...)
		if err != nil {
			return err
		}
		r.addCluster(b.name, c.Fleet)
	}
	if r.prometheus != "" {
		if err := r.addPeer().startAgedPrometheus(ctx, r.options, days); err != nil {
			return err
		}
	}
	r.alike = len(r.systems)
	var replicas []string
	if r.hasVictoriaMetrics() {
		if replicas, err = r.addPeer().startAgedVictoriaMetrics(ctx, r.options, days); err != nil {
			return err
		}
	}
	if err := r.fillBuckets(ctx, nil); err != nil {
		return err
	}
	if err := r.fillCalls(ctx, heavyCalls, 20); err != nil {
		return err
	}
	for _, address := range replicas {
		if err := (&server{url: "http://" + address}).forceMerge(ctx); err != nil {
			return err
		}
	}
	return nil
}

// prepareShards spreads a tenant from one shard over five nodes during the fill, and waits for the evictions.
func (r *heavyRun) prepareShards(ctx context.Context) error {
	if err := r.startClusters(ctx, 5, r.musters(), "--shards", "1"); err != nil {
		return err
	}
	err := r.fillBuckets(ctx, func(f *fleet.Fleet, period int) error {
		if period != faultPeriod {
			return nil
		}
		if _, err := f.Nodes[0].CLI(ctx, "tenant", "set", tenant, "--shards", "all"); err != nil {
			return err
		}
		return fleet.AwaitWithin(ctx, growthWait, time.Second, func(ctx context.Context) error { return checkShards(ctx, f, tenant, math.MaxInt32) })
	})
	if err != nil {
		return err
	}
	progress("waiting for the eviction of moved series")
	r.series = aged.BucketSeries
	var moved [2]evictions
	return fleet.AwaitWithin(ctx, growthWait, time.Second, func(ctx context.Context) error {
		return errors.Join(moved[0].check(ctx, r.clusters[0], r.options), moved[1].check(ctx, r.clusters[1], r.options))
	})
}

// prepareRepair stops the last of three nodes for one period of the fill, and waits for its repair.
func (r *heavyRun) prepareRepair(ctx context.Context) error {
	const last = peerNodes - 1
	if err := r.startClusters(ctx, peerNodes, r.musters()); err != nil {
		return err
	}
	err := r.fillBuckets(ctx, func(f *fleet.Fleet, period int) error {
		switch n := f.Nodes[last]; period {
		case faultPeriod:
			n.Stop()
		case faultPeriod + 1:
			if err := n.Start(ctx); err != nil {
				return err
			}
			return fleet.AwaitWithin(ctx, time.Minute, 200*time.Millisecond, n.AwaitReady)
		}
		return nil
	})
	if err != nil {
		return err
	}
	progress("waiting for the repair")
	for i, f := range r.clusters {
		r.systems[i].pids = musterOf(f).pids
		if err := fleet.AwaitWithin(ctx, 5*time.Minute, time.Second, func(ctx context.Context) error { return checkRepaired(ctx, f, last) }); err != nil {
			return fmt.Errorf("%s: %w", r.systems[i].name, err)
		}
	}
	return nil
}

// checkRepaired returns an error until a node has fetched the samples of a period, and no node lacks any.
func checkRepaired(ctx context.Context, f *fleet.Fleet, node int) error {
	const missed = aged.BucketSeries * float64(bucketPeriod/aged.HeavyInterval) * 0.99 // some series have gaps
	fetched, err := metricOfEach(ctx, f, "muster_repair_samples_total")
	if err != nil {
		return err
	}
	lacking, err := metricOfEach(ctx, f, "muster_repair_lacking_minutes")
	if err != nil {
		return err
	}
	if fetched[node] < missed || sumOf(lacking) > 0 {
		return fmt.Errorf("the repair has fetched %.0f samples of at least %.0f, and has %.0f minutes left", fetched[node], missed, sumOf(lacking))
	}
	return nil
}

// measureMillion runs one cluster at a time, because each needs about 6 GB.
func (r *heavyRun) measureMillion(ctx context.Context) error {
	var report aged.Report
	var peaks []float64
	for _, b := range r.musters() {
		one := heavyRun{options: r.options, end: time.Now().Truncate(aged.HeavyInterval)}
		peak, err := one.countMillion(ctx, b)
		if err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
		report.Systems = append(report.Systems, one.systems[0].name)
		peaks = append(peaks, float64(peak)/(1<<20))
	}
	report.AddFigure(fmt.Sprintf("count of a million series, at most %d MiB", countLimitMiB), "%.0f MiB", peaks)
	err := printTable("peak memory that the querying node charges", &report)
	if peaks[0] > countLimitMiB {
		err = errors.Join(err, fmt.Errorf("the query charges %.0f MiB, want at most %d", peaks[0], countLimitMiB))
	}
	return err
}

// countMillion returns the peak of the memory that the first node has charged to any of the counts, in bytes.
func (r *heavyRun) countMillion(ctx context.Context, b namedBinary) (int64, error) {
	defer r.stop()
	if err := r.startClusters(ctx, peerNodes, []namedBinary{b}); err != nil {
		return 0, err
	}
	if err := r.fillCalls(ctx, 1_000_000, 5); err != nil {
		return 0, err
	}
	s, q := r.systems[0], aged.CountAll()
	for range r.times {
		body, took, err := s.ask(ctx, q.Path(r.end))
		if err != nil {
			return 0, err
		}
		if err := r.check(q, 0, body, body); err != nil {
			return 0, err
		}
		progress("%s: counted in %v", s.name, took.Round(time.Millisecond))
	}
	body, _, err := s.ask(ctx, "/api/v1/queries")
	if err != nil {
		return 0, err
	}
	var list struct {
		Recent struct {
			Largest []struct {
				MemoryBytes int64 `json:"memory_bytes"`
			}
		}
	}
	if err := json.Unmarshal(body, &list); err != nil || len(list.Recent.Largest) == 0 {
		return 0, errors.Join(err, fmt.Errorf("the node lists no large query: %.500s", body))
	}
	return list.Recent.Largest[0].MemoryBytes, nil
}

// measureWrites sends each scrape to one node after the other, while that node repeats the sum over three hours.
func (r *heavyRun) measureWrites(ctx context.Context) error {
	if err := r.startClusters(ctx, 1, r.musters()); err != nil {
		return err
	}
	if err := r.fillBuckets(ctx, nil); err != nil {
		return err
	}
	q := aged.ThreeHours()[0]
	reference, _, err := r.systems[1].ask(ctx, q.Path(r.end))
	if err != nil {
		return err
	}
	post := r.post
	sender := aged.Calls(r.end.Add(-2*liveInterval), liveInterval, heavyCalls, heavyCalls/liveRequests+1, func(ctx context.Context, body []byte) error { return post(ctx, body) })
	r.senders = append(r.senders, sender)
	if err := sender.SendNext(ctx, liveInterval); err != nil { // creates the series
		return err
	}
	var writes, queries [2][]time.Duration
	for round := range r.times {
		progress("measuring writes, round %d", round+1)
		var scrape [][]byte
		post = func(_ context.Context, body []byte) error {
			scrape = append(scrape, body)
			return nil
		}
		if err := sender.SendNext(ctx, liveInterval); err != nil {
			return err
		}
		for _, i := range []int{round % 2, 1 - round%2} {
			latencies, err := r.systems[i].writeBeside(ctx, scrape, func(ctx context.Context) error {
				body, took, err := r.systems[i].ask(ctx, q.Path(r.end))
				if err != nil {
					return err
				}
				queries[i] = append(queries[i], took)
				return q.Compare(body, reference, 0)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", r.systems[i].name, err)
			}
			writes[i] = append(writes[i], latencies...)
		}
	}
	report := r.newReport()
	add := func(row aged.Row, took [2][]time.Duration, quantile float64) {
		report.AddBurst(row, []float64{1000 * load.Quantile(took[0], quantile).Seconds(), 1000 * load.Quantile(took[1], quantile).Seconds()})
	}
	add(aged.Row{Name: "writes, median", Limit: 2}, writes, 0.5)
	add(aged.Row{Name: "writes, p99"}, writes, 0.99)
	add(aged.Row{Name: q.Name + ", median"}, queries, 0.5)
	return errors.Join(printTable("latency beside a loop of "+q.Name, report), q.CheckSize(reference), r.countBack(ctx))
}

// writeBeside spreads the requests over liveInterval while it repeats a query, and returns their latencies.
// A slow write does not delay the next.
func (s *server) writeBeside(ctx context.Context, requests [][]byte, query func(context.Context) error) ([]time.Duration, error) {
	work, ctx := errgroup.WithContext(ctx)
	began := time.Now()
	work.Go(func() (err error) {
		for err == nil && time.Since(began) < liveInterval {
			err = query(ctx)
		}
		return err
	})
	latencies := make([]time.Duration, len(requests))
	for i, body := range requests {
		work.Go(func() error {
			if err := fleet.Rest(ctx, time.Until(began.Add(time.Duration(i)*liveInterval/liveRequests))); err != nil {
				return err
			}
			sent := time.Now()
			err := postTo(s)(ctx, body)
			latencies[i] = time.Since(sent)
			return err
		})
	}
	return latencies, work.Wait()
}
