package life

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/ring"
)

// growAtLimit floods a tenant with more series than its limit allows while its shards grow, automatically
// or by command. The sender fails the test if a sample of the existing series is refused.
func (x *chaos) growAtLimit() {
	x.settle()
	shards, limit := "1", int32(600)
	if x.oneIn(2) {
		shards, limit = "auto", 2*ring.SeriesPerShard+1000
	}
	t := x.createTemporary(&tenant{ring: pick(x, []string{"default", "pair"}), shards: shards, fixed: 200}, "--active-series", strconv.Itoa(int(limit)))
	x.sleep(x.scrape + 5*time.Second)
	refused := false
	for i := range int32(8) { // The flood fits between two scrapes.
		if i == 1 && shards != "auto" {
			x.setShards(t, pick(x, []string{"8", "all"}))
		}
		flood := scrape{at: time.Now().UnixMilli(), first: histogramSeries + i*limit/2, count: limit / 2}
		_, text := t.post(pick(x, x.nodes), t.request("flood", 1, flood), 0)
		refused = refused || strings.Contains(text, "active_series")
		x.sleep(x.scrape / 9)
	}
	x.sleep(3 * x.scrape)
	if p := t.placement(); !refused || p.Shards == 1 {
		x.fail("tenant %s must reach its limit and grow: refused %v, placement %+v", t.name, refused, p)
	}
	x.await("the existing series are stored", x.scrape, t.checkSent)
	x.await("the existing series are read", time.Hour, func() error { return t.read(pick(x, x.nodes), day) })
	x.purge(t)
}

// sendConflicts sends other values for acknowledged samples that one replica has missed. The values must
// be refused, must appear in no complete result, and must disappear from the stores.
func (x *chaos) sendConflicts() { x.sendConflictsAfter(0, func(*tenant, scrape) {}) }

// sendConflictsAfter is sendConflicts for samples of a given age. The replica stays down until wait returns.
func (x *chaos) sendConflictsAfter(lateness time.Duration, wait func(*tenant, scrape)) {
	x.settle()
	t := x.tenants[0]
	name := pick(x, t.placement().Nodes)
	n := x.nodes[slices.IndexFunc(x.nodes, func(n *node) bool { return n.cfg.Name == name })]
	x.note("%s misses samples, and then gets conflicting values", n)
	x.stop(n)
	missed := t.sendNewSeries(lateness)
	x.await("the samples are acknowledged", failoverTimeout, t.checkSent)
	wait(t, missed)
	x.start(n)
	for range 30 { // The values must arrive after the node has started, and before its repair.
		through := pick(x, x.except(n))
		if lateness > 0 { // After a long outage, values sent through another node may not reach n.
			through = n
		}
		if status, text := t.post(through, t.request("m", -1, missed), 0); status != http.StatusBadRequest && status != http.StatusServiceUnavailable {
			x.fail("conflicting values got status %d: %s", status, text)
		}
		x.sleep(time.Second)
	}
	t.compareRecentFolds()
	x.readAll(n)
	switch other := pick(x, x.except(n)); x.random.IntN(3) {
	case 0:
		x.replace()
	case 1:
		x.note("%s is stopped", other)
		x.stop(other)
		x.sleep(10 * time.Minute)
		x.readAll(n)
		x.start(other)
	}
	x.readAll(x.nodes[0])
	x.recover()
}
