package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/scripts/bench/steady"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/manifest"
)

// singleNode is a system with one replica, which can be restarted with another block duration.
type singleNode struct {
	*steadySystem
	start func(ctx context.Context, block time.Duration) error
	// copyFrom gives the node the head of a stopped muster. It is nil for a system without a head, and so is dueAfter.
	copyFrom func(*singleNode) error
	// dueAfter returns the time from the start of a block's range to its compaction, in block durations.
	dueAfter func() (float64, error)
	// compactions matches the metrics at metricsURL after a head compaction.
	compactions *regexp.Regexp
	metricsURL  string
}

// isUnderTest reports whether the system runs the binary under test.
func (s *steadySystem) isUnderTest() bool { return s.name == steady.Muster }

func newMusterNode(ctx context.Context, m namedBinary, prefix []string, flags ...string) *singleNode {
	n := &singleNode{steadySystem: newSteadySystem(ctx, m.name), compactions: regexp.MustCompile(`(?m)^muster_tsdb_cuts_total [1-9]`)}
	n.dir = m.dir
	if m.name != steady.Baseline {
		n.name = steady.Muster
	}
	n.start = func(ctx context.Context, block time.Duration) error {
		free, err := freeAddresses(ctx, 4)
		if err != nil {
			return err
		}
		n.url, n.metricsURL = "http://"+free[0], "http://"+free[1]+"/metrics"
		n.targets = []load.Target{{Name: m.name, URL: n.url + "/api/v1/receive"}}
		args := slices.Concat(prefix, []string{
			m.binary, "server", "--init-single", "--data-dir=" + n.dir, "--node-name=n1", "--advertise-address=127.0.0.1", "--grpc.tls=off",
			"--remote-write.address=" + free[0], "--http.address=" + free[1], "--grpc.address=" + free[2], "--peer.address=" + free[3],
			fmt.Sprintf("--tsdb.block-duration=%dms", block.Milliseconds()),
		}, flags)
		log, err := os.OpenFile(n.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer log.Close()
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Stderr = log
		return n.launch(ctx, cmd, "http://"+free[1]+"/-/ready")
	}
	n.copyFrom = func(from *singleNode) error {
		n.receiver.Acknowledged.Store(from.receiver.Acknowledged.Load())
		return exec.CommandContext(ctx, "cp", "-a", from.dir, n.dir).Run()
	}
	n.dueAfter = func() (float64, error) {
		store, err := os.ReadFile(filepath.Join(n.dir, "store_id"))
		if err != nil {
			return 0, err
		}
		dir, err := n.tenantDir()
		key, _ := tsdb.ParseKey(filepath.Base(dir))
		return tsdb.CompactionDue(strings.TrimSpace(string(store)), key), err
	}
	return n
}

// tenantDir returns the directory of a muster's TSDB.
func (n *singleNode) tenantDir() (string, error) {
	found, err := filepath.Glob(filepath.Join(n.dir, "tenants", steady.Tenant+".*"))
	if len(found) != 1 {
		return "", errors.Join(fmt.Errorf("%s has %d TSDBs of tenant %s", n.dir, len(found), steady.Tenant), err)
	}
	return found[0], nil
}

func newPrometheusNode(ctx context.Context, o options) *singleNode {
	n := &singleNode{steadySystem: newSteadySystem(ctx, "Prometheus"), compactions: regexp.MustCompile(`(?m)^prometheus_tsdb_head_truncations_total [1-9]`)}
	n.start = func(ctx context.Context, block time.Duration) error {
		err := n.startPrometheusWith(ctx, o, "storage: {tsdb: {out_of_order_time_window: 2h}}\n", fmt.Sprintf("--storage.tsdb.min-block-duration=%dms", block.Milliseconds()))
		n.metricsURL = n.url + "/metrics"
		return err
	}
	n.copyFrom = func(from *singleNode) error {
		dir, err := from.tenantDir()
		if err != nil {
			return err
		}
		for _, name := range []string{manifest.WALName, manifest.ChunksName} {
			if err := os.CopyFS(filepath.Join(o.dir, "prometheus", name), os.DirFS(filepath.Join(dir, name))); err != nil {
				return err
			}
		}
		return nil
	}
	n.dueAfter = func() (float64, error) { return 1.5, nil }
	return n
}

func newVictoriaMetricsNode(ctx context.Context, o options) *singleNode {
	n := &singleNode{steadySystem: newSteadySystem(ctx, "VictoriaMetrics")}
	n.start = func(ctx context.Context, _ time.Duration) error {
		_, err := n.launchVictoriaMetrics(ctx, o, 1)
		return err
	}
	return n
}

// blockDuration returns a duration with which a block's range starts just before first, and is compacted at due.
func (n *singleNode) blockDuration(first, due time.Time) (time.Duration, error) {
	if n.dueAfter == nil {
		return 0, nil
	}
	after, err := n.dueAfter()
	if err != nil {
		return 0, err
	}
	miss := func(ms int64) time.Duration {
		start := first.UnixMilli() / ms * ms
		return time.UnixMilli(start + int64(after*float64(ms))).Sub(due).Abs()
	}
	best := int64(float64(due.Sub(first).Milliseconds()) / after)
	for ms, end := best, best+20_000; ms < end; ms++ {
		if miss(ms) < miss(best) {
			best = ms
		}
	}
	return time.Duration(best) * time.Millisecond, nil
}

// checkCompacted returns an error until the node has compacted its head.
func (n *singleNode) checkCompacted(ctx context.Context) error {
	if n.compactions == nil {
		return nil
	}
	var page strings.Builder
	if _, err := (&server{url: n.metricsURL}).get(ctx, "", &page); err != nil {
		return err
	}
	if !n.compactions.MatchString(page.String()) {
		return errors.New("the head is not compacted")
	}
	return nil
}
