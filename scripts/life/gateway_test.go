package life

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// gatewayInterval is the time between the Store Gateway's synchronizations. It is close to Thanos' default,
// but drifts against the catalogue's listings.
const gatewayInterval = 14 * time.Minute

// storeGateway is the mock Store Gateway with its current faults.
type storeGateway struct {
	*apitest.Gateway
	lags, lacks atomic.Bool
}

// startThanos runs a Store Gateway and a Compactor on the bucket until the test ends.
func (c *cluster) startThanos() {
	ctx, random := c.t.Context(), rand.New(rand.NewPCG(*seedFlag, 2))
	l, err := network.Listen(ctx, "tcp", c.Host(250)+":10905")
	require.NoError(c.t, err)
	c.gateway = &storeGateway{Gateway: apitest.NewGatewayOn(c.t, l)}
	c.restartGateway(apitest.Flags{})
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	running.Go(func() { timing.Every(ctx, gatewayInterval, c.syncGateway) })
	c.everyAlone(compactInterval, 137*time.Nanosecond, func() error { return c.compact(random) })
}

func (c *cluster) syncGateway() {
	if g := c.gateway; !g.lags.Load() && g.Sync(c.bucket()) == nil && g.lacks.Load() {
		g.SetBlocks(slices.DeleteFunc(g.Blocks(), func(b apitest.Block) bool { return b.ID[15]%2 == 0 })...)
	}
}

// restartGateway ends the gateway's faults, and restarts it with the given flags.
func (c *cluster) restartGateway(flags apitest.Flags) {
	g := c.gateway
	g.lags.Store(false)
	g.lacks.Store(false)
	g.SetFault(nil)
	flags.MarkDelay = markDelay
	g.Restart(flags)
	c.syncGateway()
}

// readsBucket reports whether a node's queries read the bucket in either way.
func (c *cluster) readsBucket(n *node) bool {
	return n.hasGateway.Load() || c.history != state.HistoryOff
}

// withGateway returns the given nodes that have a Store Gateway.
func withGateway(nodes []*node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !n.hasGateway.Load() })
}

// assignGateway gives a starting node the gateway, unless half of the members have it. On the other
// nodes, the bucket cannot make up for samples that the members fail to return.
func (c *cluster) assignGateway(n *node) {
	others := c.except(n)
	n.hasGateway.Store(c.gateway != nil && len(withGateway(others)) < (len(others)+1)/2)
	n.cfg.StoreGateway.Shards = nil
	if n.hasGateway.Load() {
		n.cfg.StoreGateway.Shards = [][]string{{c.gateway.Address}}
	}
}

// historyNode waits until the cluster is healthy, and returns a node that reads the bucket, through the gateway if
// one runs. If all nodes with the gateway have been removed, it restarts another node with the gateway.
func (c *cluster) historyNode() *node {
	if c.thanos && len(withGateway(c.nodes)) == 0 {
		c.stop(c.nodes[0])
		c.start(c.nodes[0])
	}
	c.await("the cluster is healthy", recoveryTimeout, c.checkHealthy)
	if !c.thanos {
		return c.nodes[0]
	}
	return withGateway(c.nodes)[0]
}

// failGateway gives the gateway each fault in turn while old samples are read. The last fault lasts for an
// outage, which may also affect nodes or the bucket.
func (x *chaos) failGateway() {
	g, n := x.gateway, x.historyNode()
	limit := time.Now().Add(-x.upTo(time.Since(testkit.Epoch) + maxLateness)).UnixMilli()
	faults := []struct {
		name  string
		begin func()
	}{
		{"lags", func() { g.lags.Store(true) }},
		{"lacks blocks", func() { g.lacks.Store(true); x.syncGateway() }},
		{"has --max-time", func() { x.restartGateway(apitest.Flags{MaxTime: limit}) }},
		{"has --min-time", func() { x.restartGateway(apitest.Flags{MinTime: limit}) }},
		{"drops its blocks during a read", func() { g.SetFault(func(context.Context) (string, error) { g.SetBlocks(); return "", nil }) }},
		{"is down", func() {
			g.Stop()
			x.await("recent samples are read without the gateway", failoverTimeout, func() error { return x.checkRecent(n) })
		}},
	}
	for _, i := range x.random.Perm(len(faults)) {
		x.restartGateway(apitest.Flags{})
		x.note("the gateway %s", faults[i].name)
		faults[i].begin()
		x.sleep(30*time.Second + x.upTo(time.Minute))
		x.readHistory(n)
	}
	pick(x, []func(){x.killNode, x.bucketOutage, func() { x.outage("the gateway's fault lasts", true) }})()
	x.readHistory(n)
	x.restartGateway(apitest.Flags{})
}

// checkRecent returns an error unless a node returns the samples that are too new to have been dropped.
// Some of them have been uploaded. It skips the times that may share a block with imported samples.
func (c *cluster) checkRecent(n *node) (err error) {
	for _, t := range c.tenants {
		span := minDropAge - time.Minute
		for _, s := range t.imported {
			span = min(span, time.Since(time.UnixMilli(s.at))-compactRange-importSpan)
		}
		if span >= time.Second {
			err = errors.Join(err, t.read(n, span))
		}
	}
	return err
}

// firstTime precedes all samples, including imported samples.
var firstTime = testkit.Epoch.Add(-maxImportAge - day)

// readHistory reads all samples of each tenant once, so that a wrong result fails the test.
func (c *cluster) readHistory(n *node) {
	for _, t := range c.tenants {
		_ = t.queryHistory(n, firstTime, time.Now())
	}
	c.stopIfFailed()
}

// historyTimeout is how long old samples may be incomplete without a fault. A drop causes warnings for an hour.
const historyTimeout = 90 * time.Minute

// awaitHistory waits until each node that reads the bucket returns all samples of the tenants.
func (c *cluster) awaitHistory(tenants ...*tenant) {
	for _, n := range c.nodes {
		if !c.readsBucket(n) {
			continue
		}
		for _, t := range tenants {
			c.await("expired and imported samples are complete", historyTimeout, func() error { return t.checkHistory(n) })
		}
	}
}

// checkHistory returns an error unless a node that reads the bucket returns all samples of the tenant. After a
// loss or a power cut, the result must warn, but the imported times before the first write must be complete.
func (t *tenant) checkHistory(n *node) error {
	err := t.queryHistory(n, firstTime, time.Now())
	if errors.Is(err, errWarned) {
		return t.queryHistory(n, firstTime, testkit.Epoch.Add(-day-time.Hour))
	}
	return err
}

// queryHistory is like queryPeriod for a node that reads the bucket, and counts the results.
func (t *tenant) queryHistory(n *node, begin, end time.Time) error {
	err := t.queryPeriod(n, begin, end)
	if err == nil {
		t.cluster.completeHistory.Add(1)
	} else {
		t.cluster.incompleteHistory.Add(1)
	}
	return err
}
