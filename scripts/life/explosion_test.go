package life

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	noisyPrefix = "noisy_"
	// noisySeriesBytes lets a few hundred series fill a node's memory.
	noisySeriesBytes = memoryBudget / 300
)

func seriesBytes(tenant string) int64 {
	if strings.HasPrefix(tenant, noisyPrefix) {
		return noisySeriesBytes
	}
	return 0
}

// explode lets a new tenant create series until a node stops it, and for some time after, sometimes with a crash or a
// change of shards. No other tenant may be refused for memory, and all of the tenant's samples must arrive.
func (x *chaos) explode() {
	x.settle()
	t := &tenant{name: noisyPrefix + strconv.Itoa(x.notes), ring: "default", shards: pick(x, []string{"1", "all"}), retention: longestRetention, fixed: 8}
	neighbour := x.createTemporary(&tenant{ring: "default", shards: "all", fixed: 64}) // has series on every node
	x.create(t, len(x.tenants)-1)
	x.sleep(2 * x.scrape)
	x.exploding.Store(t)
	defer x.exploding.Store(nil)
	for _, n := range x.nodes {
		x.measureSeries(n, t)
		defer n.memory.read.Store(nil)
	}
	lateness := pick(x, []time.Duration{0, 10 * time.Minute})
	grow := func() {
		t.sendNewSeries(0)
		t.sendNewSeries(lateness)
		x.sleep(time.Minute)
	}
	for began := time.Now(); !x.isStopped(t); grow() {
		if time.Since(began) > 3*time.Hour {
			x.fail("no node has stopped tenant %s", t.name)
		}
	}
	x.note("tenant %s is stopped", t.name)
	for range 1 + x.random.IntN(8) {
		grow()
	}
	switch n := pick(x, x.nodes); x.random.IntN(3) {
	case 0:
		x.crash(n)
		x.measureSeries(n, t)
	case 1:
		x.setShards(t, "8")
	}
	grow()
	x.await("the throttled tenant has sent its queue", 3*time.Hour, t.checkSent)
	x.await("the throttled tenant works again", time.Hour, t.checkWorks)
	x.await("the throttled tenant's samples are replicated", blockTimeout, func() error { return x.checkReplicated(t) })
	x.purge(t)
	x.purge(neighbour)
}

// checkReplicated returns an error unless the nodes together have all copies of a tenant's older samples.
func (c *cluster) checkReplicated(t *tenant) error {
	samples := found{}
	for _, n := range c.nodes {
		if err := t.collectNode(n, samples); err != nil {
			return err
		}
	}
	_, err := t.compare(samples, expectation{to: math.MaxInt64, ackedBefore: time.Now().Add(-time.Minute).UnixMilli(), replicated: true})
	return err
}

// measureSeries makes a node's memory use follow a tenant's series until the node stops.
func (c *cluster) measureSeries(n *node, t *tenant) {
	db := n.run.TSDB
	var key tsdb.Key
	for _, other := range c.nodes { // a node that has just started may not know the tenant yet
		if known := other.run.Cluster.State().Tenant(t.name); known != nil {
			key = tsdb.Key{Tenant: t.name, Incarnation: known.GetIncarnation()}
		}
	}
	n.memory.read.Store(new(func() int64 {
		used := memoryBudget/5 + noisySeriesBytes*int64(db.Series(key))
		if used > memoryBudget {
			c.fail("%s has run out of memory", n)
		}
		return used
	}))
}

// isStopped reports whether the status shows that a node refuses all writes of a tenant. It fails the test if a
// steady tenant is throttled.
func (c *cluster) isStopped(t *tenant) (stopped bool) {
	out, _ := c.try(c.nodes[0], "cluster", "status", "-o", "json") // an unhealthy cluster prints its status too
	var status clusterstatus.Status
	if json.Unmarshal([]byte(out), &status) != nil {
		return false
	}
	for _, throttled := range status.Throttled {
		if !strings.HasPrefix(throttled.Tenant, noisyPrefix) {
			c.fail("tenant %s is blamed for the growth of %s", throttled.Tenant, t.name)
		}
		stopped = stopped || throttled.Tenant == t.name && throttled.Stopped
	}
	return stopped
}

// checkNotRefusedForMemory fails the test if a tenant's write was refused because another tenant explodes.
func (t *tenant) checkNotRefusedForMemory(n *node, response string) {
	if noisy := t.cluster.exploding.Load(); noisy != nil && noisy != t && strings.Contains(response, "memory") {
		t.cluster.fail("%s refused tenant %s because of %s: %s", n, t.name, noisy.name, response)
	}
}
