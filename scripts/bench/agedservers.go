package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb"
)

// agedCluster is a muster cluster that has started with a dataset.
type agedCluster struct {
	*fleet.Fleet
	archives []string // the tenant's archive directory on each node
	started  time.Time
}

func startAgedCluster(ctx context.Context, o options, d aged.Dataset, nodes int, flags ...string) (*agedCluster, error) {
	data, err := o.musterData(ctx, d)
	if err != nil {
		return nil, err
	}
	bucketFlags, err := o.placeBucket(filepath.Join(data, aged.BucketDir))
	if err != nil {
		return nil, err
	}
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: o.binary, Dir: o.dir, Nodes: nodes, Factor: nodes, Args: slices.Concat(flags, []string{"--grpc.tls", "off"}, bucketFlags),
	})
	if err != nil {
		return nil, err
	}
	c := &agedCluster{Fleet: f}
	if err = c.createTenant(ctx, d, o.tenantFlags); err == nil {
		err = c.placeBlocks(ctx, filepath.Join(data, aged.ArchiveDir))
	}
	if err != nil {
		f.Stop()
		return nil, err
	}
	return c, nil
}

// placeBucket copies a dataset's bucket, and returns the server flags that select the copy.
func (o options) placeBucket(source string) (flags []string, _ error) {
	if o.noBucket {
		return nil, nil
	}
	bucket := filepath.Join(o.dir, "bucket")
	if err := os.CopyFS(bucket, os.DirFS(source)); err != nil {
		return nil, err
	}
	config := bucket + ".yml"
	text := fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	return []string{"--objstore.config-file", config}, os.WriteFile(config, text, 0o600)
}

// createTenant creates the tenant, and writes a sample so that each node creates its directory.
func (c *agedCluster) createTenant(ctx context.Context, d aged.Dataset, flags []string) error {
	if _, err := c.Nodes[0].CLI(ctx, append([]string{"tenant", "create", tenant, "--retention", "16d"}, flags...)...); err != nil {
		return err
	}
	// A current timestamp would make the sender's first hours out of order.
	at := max(d.End, time.Now().Add(-4*time.Hour).UnixMilli())
	body, err := fleet.Samples("bench_started", 1, strconv.Itoa, 1, time.UnixMilli(at))
	if err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, time.Minute, 200*time.Millisecond, func(ctx context.Context) error {
		if err := postTo(musterOf(c.Fleet))(ctx, body); err != nil {
			return err
		}
		c.archives = nil
		for _, n := range c.Nodes {
			found, _ := filepath.Glob(filepath.Join(n.Dir, "tenants", tenant+".*"))
			if len(found) != 1 {
				return fmt.Errorf("%s has %d directories of the tenant", n.Name, len(found))
			}
			c.archives = append(c.archives, filepath.Join(found[0], tsdb.ArchiveName))
		}
		return nil
	})
}

func (c *agedCluster) placeBlocks(ctx context.Context, blocks string) error {
	c.Stop()
	for _, archive := range c.archives {
		if err := os.CopyFS(archive, os.DirFS(blocks)); err != nil {
			return err
		}
	}
	return c.resume(ctx)
}

// resume starts the stopped nodes, and waits until each returns complete results.
func (c *agedCluster) resume(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	c.started = time.Now()
	return fleet.AwaitWithin(ctx, 2*time.Minute, 500*time.Millisecond, func(ctx context.Context) error {
		for _, n := range c.Nodes {
			if err := n.AwaitReady(ctx); err != nil {
				return err
			}
			if _, err := n.Sum(ctx, tenant, "count_over_time(bench_started[5h])", time.Now()); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitMerges waits until the nodes have merged their old blocks. A timeout is only reported, so that a release
// without merges can be measured.
func (c *agedCluster) awaitMerges(ctx context.Context, limit time.Duration) {
	if err := c.awaitArchives(ctx, limit, "merged", aged.CheckMerged); err != nil {
		fmt.Println(err)
	}
}

// awaitArchives waits until each node's archive passes a check. The state describes such blocks in messages.
func (c *agedCluster) awaitArchives(ctx context.Context, limit time.Duration, state string, check func(archive string, now time.Time) error) error {
	began := time.Now()
	err := fleet.AwaitWithin(ctx, limit, time.Second, func(context.Context) error {
		for _, archive := range c.archives {
			if err := check(archive, began); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("blocks are not %s after %v: %w", state, limit, err)
	}
	progress("blocks are %s after %v", state, time.Since(began).Round(time.Second))
	return nil
}

func (p *peer) startAgedPrometheus(ctx context.Context, o options, d aged.Dataset) error {
	data, err := o.prometheusData(ctx, d)
	if err != nil {
		return err
	}
	if err := os.CopyFS(filepath.Join(o.dir, "prometheus"), os.DirFS(data)); err != nil {
		return err
	}
	if err := p.startPrometheus(ctx, o); err != nil {
		return err
	}
	// In Prometheus 2 a range includes its start, so its results differ from muster's.
	points, err := p.sum(ctx, url.Values{"query": {"count_over_time(vector(1)[1m:1m])"}, "time": {"120"}})
	if err == nil && points != 1 {
		return fmt.Errorf("%s is older than Prometheus 3: name another binary with --prometheus, or none", o.prometheus)
	}
	return err
}

func (o options) hasVictoriaMetrics() bool { return o.victoriaMetrics != "" || o.victoriaSingle != "" }

// startAgedVictoriaMetrics starts three equal replicas, or a single node. It returns the replicas' HTTP addresses.
func (p *peer) startAgedVictoriaMetrics(ctx context.Context, o options, d aged.Dataset) ([]string, error) {
	data, err := o.victoriaMetricsData(ctx, d)
	if err != nil {
		return nil, err
	}
	replicas := peerNodes
	if o.victoriaMetrics == "" {
		replicas = 1
	}
	for i := range replicas {
		if err := os.CopyFS(filepath.Join(o.dir, "victoriametrics", strconv.Itoa(i)), os.DirFS(data)); err != nil {
			return nil, err
		}
	}
	return p.launchAgedVictoriaMetrics(ctx, o, replicas)
}

// launchAgedVictoriaMetrics starts a cluster of n replicas if it is installed, and otherwise a single node with the
// first replica's directory. It returns the replicas' HTTP addresses.
func (p *peer) launchAgedVictoriaMetrics(ctx context.Context, o options, n int) ([]string, error) {
	const queue = "-search.maxQueueDuration=10m"
	cache := fmt.Sprintf("-search.disableCache=%t", o.noPeerCache)
	if o.victoriaMetrics != "" {
		return p.launchVictoriaMetrics(ctx, o, n, "-cacheDataPath="+filepath.Join(o.dir, "vmselect"), queue, cache)
	}
	free, err := freeAddresses(ctx, 1)
	if err != nil {
		return nil, err
	}
	p.name, p.dir, p.url = "VictoriaMetrics, 1", filepath.Join(o.dir, "victoriametrics", "0"), "http://"+free[0]
	p.targets = []load.Target{{Name: p.name, URL: p.url + "/api/v1/write"}}
	return free, p.start(ctx, free[0], o.victoriaSingle, "-storageDataPath="+p.dir, "-retentionPeriod="+peerRetention,
		"-httpListenAddr="+free[0], "-loggerLevel=ERROR", "-search.maxQueryDuration=10m", queue, cache)
}

// postTo returns a function that sends a request to each server, without retries.
func postTo(servers ...*server) aged.Post {
	return func(ctx context.Context, body []byte) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		for _, s := range servers {
			if status, text := fleet.Post(ctx, client, s.targets[0].URL, tenant, body, 0); status/100 != 2 {
				return fmt.Errorf("write to %s: %d %s", s.name, status, text)
			}
		}
		return nil
	}
}
