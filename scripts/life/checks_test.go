package life

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing/synctest"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// recoveryTimeout is how long after the last fault the cluster may be unhealthy.
	recoveryTimeout = 3 * time.Hour
	// blockTimeout is the timeout for work that waits until a block is written and uploaded. It
	// allows for the block's range, an hour for late samples, the jitter of head compactions, and
	// an hour in the bucket.
	blockTimeout = 2*blockDuration + 2*time.Hour
)

func (c *cluster) liveTenants() (live []*tenant) {
	c.locked(func() { live = slices.Clone(c.tenants) })
	return live
}

func (t *tenant) isLive() bool { return slices.Contains(t.cluster.liveTenants(), t) }

// recover waits until the cluster has recovered from all faults, and then runs all
// correctness checks except the check of the bucket's contents.
func (c *cluster) recover() {
	c.markRepaired()
	c.await("the cluster is healthy", recoveryTimeout, c.checkHealthy)
	c.await("the senders have no backlog", time.Hour, c.checkBacklogs)
	c.await("all nodes return complete results", time.Hour, func() error {
		var errs []error
		for i, t := range c.tenants {
			n := c.nodes[(c.notes+i)%len(c.nodes)]
			err := t.query(n, day)
			if errors.Is(err, errWarned) { // The times after the last loss or power cut must be complete.
				err = t.read(n, max(min(time.Since(t.lostUntil), time.Since(t.cutUntil))-time.Minute, time.Second))
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
	now := time.Now()
	c.await("the stores have all replicas and no expired sample", blockTimeout, func() error { return c.checkStores(now) })
	c.await("tenants with three replicas tolerate a failure", recoveryTimeout, c.checkTolerance)
	c.await("cluster verify passes", blockTimeout, c.verify)
	c.noteMixedReplicas()
	c.awaitHistory(c.tenants[c.notes%len(c.tenants)])
	for _, t := range c.tenants {
		t.change(func() { t.copies = c.factors[t.ring] })
	}
	c.endOutages()
	c.awaitAlerts()
	c.note("recovered")
}

// checkHealthy returns an error unless the status is HEALTHY and no repair or slot move is in
// progress.
func (c *cluster) checkHealthy() error {
	out, err := c.try(c.nodes[c.notes%len(c.nodes)], "cluster", "status", "-o", "json")
	if err != nil {
		return err
	}
	var status clusterstatus.Status
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return err
	}
	if !status.Healthy || len(status.Nodes) != len(c.nodes) || status.Raft.Voters < 3 ||
		slices.ContainsFunc(status.Nodes, func(n clusterstatus.NodeStatus) bool { return n.Repair != nil || !n.Ready || n.Slots == 0 }) ||
		slices.ContainsFunc(status.Rings, func(r clusterstatus.RingStatus) bool { return r.Short+r.Moving > 0 }) {
		return fmt.Errorf("the status is %s", strings.Join(strings.Fields(out), " "))
	}
	return nil
}

// hasThreeReplicas reports whether all of the tenant's samples must have at least three replicas.
func (t *tenant) hasThreeReplicas() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.moved && t.copies >= 3 && !slices.ContainsFunc(t.ledger[:t.next], func(s scrape) bool { return s.copies < 3 })
}

func (t *tenant) placement() admin.Placement {
	var shown struct{ Placement admin.Placement }
	t.cluster.await("the tenant is shown", time.Hour, func() error { return t.cluster.show(&shown, "tenant", "show", t.name) })
	return shown.Placement
}

func (c *cluster) checkTolerance() error {
	for _, t := range c.tenants {
		if !t.hasThreeReplicas() {
			continue
		}
		if p := t.placement(); min(p.WriteTolerance, p.QueryTolerance) < 1 {
			return fmt.Errorf("tenant %s has the placement %+v", t.name, p)
		}
	}
	return nil
}

// checkSent returns an error while the sender's queue is not empty.
func (t *tenant) checkSent() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if waiting := len(t.ledger) - t.next; waiting > 0 {
		return fmt.Errorf("%d scrapes of tenant %s are not acknowledged", waiting, t.name)
	}
	return nil
}

// checkWorks returns an error unless the tenant can write new series and read all its samples.
func (t *tenant) checkWorks() error {
	t.sendNewSeries(0)
	time.Sleep(30 * time.Second)
	return errors.Join(t.checkSent(), t.read(t.cluster.running()[0], day))
}

func (c *cluster) checkBacklogs() (err error) {
	for _, t := range c.tenants {
		t.change(func() {
			if waiting := len(t.ledger) - t.next; waiting > 2 {
				err = fmt.Errorf("%d scrapes of tenant %s are still in the backlog", waiting, t.name)
			}
		})
	}
	return err
}

// verify runs `cluster verify`. It ignores two deliberate findings: certificates that last only days, and
// nodes without the gateway.
func (c *cluster) verify() error { return c.verifyWith() }

var mixedGateways = regexp.MustCompile(`(?m)FAILED +no Store Gateway is configured on [^;\n]*$`)

func (c *cluster) verifyWith(flags ...string) error {
	out, err := c.try(c.nodes[0], append([]string{"cluster", "verify"}, flags...)...)
	expected := len(mixedGateways.FindAllString(out, 1))
	if c.timing.Certificate != 0 && strings.Contains(out, "its certificate expires in") {
		expected++
	}
	if expected > 0 && strings.Count(out, "FAILED") == expected {
		return nil
	}
	return err
}

// checkStores reads every node's store. Each sample acknowledged before the given time must be
// fully replicated unless it was dropped for disk space, and expired samples must be gone.
func (c *cluster) checkStores(before time.Time) error {
	for _, t := range c.tenants {
		samples := found{}
		for _, n := range c.nodes {
			if err := t.collectNode(n, samples); err != nil {
				return fmt.Errorf("%s: %w", n, err)
			}
		}
		horizon := t.horizon()
		for p, h := range samples {
			if p.at < horizon-(blockTimeout+c.mergedOverhang()).Milliseconds() {
				return fmt.Errorf("nodes %b still have an expired sample of tenant %s at %s", h, t.name, age(time.UnixMilli(p.at)))
			}
		}
		if _, err := t.compare(samples, expectation{from: max(horizon, t.droppedBefore()-1), to: math.MaxInt64, ackedBefore: before.UnixMilli(), replicated: true}); err != nil {
			return fmt.Errorf("in the stores, %w", err)
		}
	}
	return nil
}

// collectNode reads all of the tenant's samples from one node's TSDB, and records that the node
// holds them. A node outside the tenant's current and former shards must have none.
func (t *tenant) collectNode(n *node, into found) error {
	number, _ := strconv.Atoi(strings.TrimPrefix(n.cfg.Name, "n"))
	st := n.run.Cluster.State()
	key := tsdb.Key{Tenant: t.name, Incarnation: st.Tenant(t.name).GetIncarnation()}
	if !coverage.Stores(st, st.Tenant(t.name), coverage.Always)[state.StoreOf(st.Member(n.cfg.Name).GetStore())] && n.run.TSDB.Series(key) > 0 {
		return fmt.Errorf("the node has series of tenant %s, but none of its slots", t.name)
	}
	q, err := n.run.TSDB.ChunkQuerier(key, 0, math.MaxInt64/2)
	if err != nil {
		return err
	}
	return t.collect(q, 1<<number>>1, into)
}

// checkDeleted returns an error if a node has the directory of a deleted tenant.
func (c *cluster) checkDeleted() error {
	for _, n := range c.nodes {
		keys, err := n.run.TSDB.OnDisk()
		if err != nil {
			return err
		}
		for _, key := range keys {
			if n.run.Cluster.State().Tenant(key.Tenant).GetIncarnation() != key.Incarnation {
				return fmt.Errorf("%s still has the deleted tenant %s", n, key)
			}
		}
	}
	return nil
}

// checkBucket checks that the blocks without a deletion mark contain every sample acknowledged
// before the given time, and no sample of a deleted tenant.
func (c *cluster) checkBucket(before time.Time) (checked int, err error) {
	blocks, err := c.blocksByTenant()
	if err != nil {
		return 0, err
	}
	all, unlisted := apitest.ListBlocks(c.bucket())
	if err := errors.Join(unlisted, c.checkUploads(all)); err != nil {
		return 0, err
	}
	var uploaded, distinct int
	for _, t := range c.tenants {
		samples := found{}
		for _, dir := range blocks[t.name] {
			if err := t.collectBlock(dir, samples); err != nil {
				return 0, fmt.Errorf("block %s: %w", filepath.Base(dir), err)
			}
		}
		distinct += len(samples)
		t.change(func() {
			for _, count := range t.uploads {
				uploaded += count
			}
		})
		delete(blocks, t.name)
		n, err := t.compare(samples, expectation{to: math.MaxInt64, ackedBefore: before.UnixMilli(), imported: true})
		checked += n
		if err != nil {
			return 0, fmt.Errorf("in the bucket, %w", err)
		}
	}
	if len(blocks) > 0 {
		return 0, fmt.Errorf("the deleted tenants %v have blocks without a deletion mark", slices.Collect(maps.Keys(blocks)))
	}
	c.t.Logf("the bucket has received %.3f copies of each sample", float64(uploaded)/float64(distinct))
	return checked, nil
}

// blocksByTenant returns the directories of the bucket's blocks that have no deletion mark. The bucket does not
// change until the caller blocks.
func (c *cluster) blocksByTenant() (map[string][]string, error) {
	synctest.Wait()
	metas, err := filepath.Glob(filepath.Join(c.bucket(), "*", "meta.json"))
	if err != nil {
		return nil, err
	}
	blocks := map[string][]string{}
	for _, path := range metas {
		dir := filepath.Dir(path)
		if exists(filepath.Join(dir, "deletion-mark.json")) {
			continue
		}
		var meta struct {
			Thanos struct{ Labels map[string]string }
		}
		text, err := os.ReadFile(path)
		if err = errors.Join(err, json.Unmarshal(text, &meta)); err != nil {
			return nil, err
		}
		name := meta.Thanos.Labels["tenant_id"]
		blocks[name] = append(blocks[name], dir)
	}
	return blocks, nil
}

// collectBlock reads a block's samples into the given set.
func (t *tenant) collectBlock(dir string, into found) error {
	block, err := promtsdb.OpenBlock(nil, dir, chunkenc.NewPool(), nil)
	if err != nil {
		return err
	}
	defer block.Close()
	q, err := promtsdb.NewBlockChunkQuerier(block, math.MinInt64, math.MaxInt64)
	if err != nil {
		return err
	}
	return t.collect(q, anyHolder, into)
}

// finish runs the final checks on cluster health, stored samples, deleted tenants and the bucket,
// after all faults have ended.
func (c *cluster) finish() (samples int) {
	c.recover()
	now := time.Now()
	c.idle(2 * blockDuration)
	c.await("deleted tenants are gone", blockTimeout, c.checkDeleted)
	for last := false; ; last = true { // Check at most twice, because reading the entire bucket is too expensive for polling.
		samples, err := c.checkBucket(now)
		if err == nil {
			return samples
		}
		if last {
			c.fail("%v", err)
		}
		c.sleep(blockTimeout)
	}
}
