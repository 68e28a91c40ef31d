package life

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

const (
	// floatSelector leaves out the histogramSeries, which are never folded.
	floatSelector = `m{id!~"[0-2]"}`
	// foldStep is the step of a range query. No window is shorter, so the query reads each sample of its range.
	foldStep = 30 * time.Minute
	// enoughMemberFolds is the count at which the test stops reading the nodes' metrics, which is expensive.
	enoughMemberFolds = 20
)

// sumsQuery changes with each missing, doubled or wrong sample.
const sumsQuery = `sum by (id) (sum_over_time(` + floatSelector + `[30m]))`

// foldQueries must equal the engine's results in every bit, so they have no avg and no labels that topk has chosen.
// Their windows are too short for summaries.
var foldQueries = []string{
	sumsQuery,
	`sum(sum_over_time(` + floatSelector + `[100m]))`,
	`sum without (id) (count_over_time(` + floatSelector + `[1h]))`,
	`stddev_over_time(` + floatSelector + `[45m])`,
	`sum(rate(` + floatSelector + `[30m]))`,
	`count(last_over_time(` + floatSelector + `[30m]))`,
	`sum(topk(3, sum_over_time(` + floatSelector + `[30m])))`,
	`min by (id) (` + floatSelector + `)`,
}

// foldWatch holds the state of the comparisons of folded with unfolded results.
type foldWatch struct {
	started chan struct{} // signals that a node has started
	// equal counts the comparisons of equal results with samples, and onMembers those that the members have folded.
	equal, onMembers atomic.Int64
}

// noteStart asks for comparisons before the repair of a node that has just started.
func (w *foldWatch) noteStart() {
	select {
	case w.started <- struct{}{}:
	default:
	}
}

// compareFoldsContinuously compares a random query at random times, and each tenant's sums soon after a node has started.
func (c *cluster) compareFoldsContinuously(random *rand.Rand) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	compare := func(t *tenant, query string, end time.Time, span time.Duration) {
		if up := c.running(); len(up) > 0 {
			t.compareFold(up[random.IntN(len(up))], query, end, span)
		}
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-c.folds.started:
				time.Sleep(upTo(30 * time.Second))
				for _, t := range c.liveTenants() {
					compare(t, sumsQuery, time.Now(), maxLateness)
				}
			case <-time.After(upTo(2 * queryInterval)):
				tenants, end := c.liveTenants(), time.Now()
				span := []time.Duration{0, 0, time.Hour, maxLateness, maxLateness, day}[random.IntN(6)]
				if span == 0 && random.IntN(2) == 0 {
					end = end.Add(-upTo(maxLateness))
				}
				compare(tenants[random.IntN(len(tenants))], foldQueries[random.IntN(len(foldQueries))], end, span)
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// compareRecentFolds compares the sums of the last hour through each running node.
func (t *tenant) compareRecentFolds() {
	for _, n := range t.cluster.running() {
		t.compareFold(n, sumsQuery, time.Now(), time.Hour)
	}
}

// compareFold fails the test if folding changes a response. A span of 0 makes an instant query. With the parameter
// stats, the engine reads all samples.
func (t *tenant) compareFold(n *node, query string, end time.Time, span time.Duration) {
	c, last := t.cluster, end.Unix()+1
	route, form := "query", url.Values{"query": {query}, "time": {fmt.Sprint(last)}}
	if span > 0 {
		route = "query_range"
		form = url.Values{"query": {query}, "start": {fmt.Sprint(last - int64(span.Seconds()))}, "end": {fmt.Sprint(last)}, "step": {fmt.Sprint(foldStep.Seconds())}}
	}
	withStats := maps.Clone(form)
	withStats.Set("stats", "true")
	var previous [2]graph
	for range 3 { // as in refreshGraph
		before, counts := c.memberFolds(n)
		folded := t.askCached(n, route, form, "no-store").sorted()
		after, _ := c.memberFolds(n)
		plain := t.askCached(n, route, withStats, "no-store").sorted()
		if folded == plain && plain.data != "" {
			c.folds.equal.Add(1)
			if counts && after > before {
				c.folds.onMembers.Add(1)
			}
		}
		if plain == (graph{}) || folded == plain {
			return
		}
		if previous == [2]graph{folded, plain} {
			c.fail("a folded result from %s differs from the engine's result for %s: %s over %v until %s: %s", n, t.name, query, span, age(end), folded.difference(plain))
		}
		previous = [2]graph{folded, plain}
	}
}

// sorted puts each series on a line and sorts the lines, because the order of an instant query's series is undefined.
func (g graph) sorted() graph {
	var series []json.RawMessage
	if json.Unmarshal([]byte(g.data), &series) != nil {
		return g
	}
	lines := make([]string, len(series))
	for i, s := range series {
		lines[i] = string(s) + "\n"
	}
	slices.Sort(lines)
	g.data = strings.Join(lines, "")
	return g
}

// difference describes two sorted graphs without the series that they share.
func (g graph) difference(other graph) string {
	describe := func(a, b graph) string {
		own := slices.DeleteFunc(slices.Collect(strings.Lines(a.data)), func(line string) bool { return strings.Contains(b.data, line) })
		return fmt.Sprintf("\ncomplete: %v, warnings: %s, series: %.1500s", a.complete, a.warnings, strings.Join(own, ""))
	}
	return describe(g, other) + describe(other, g)
}

// memberFolds returns how many folds a node has divided among the members. It returns false if the node is stopped or
// never divides a small fold, or once the test has seen enough.
func (c *cluster) memberFolds(n *node) (count float64, ok bool) {
	if !n.cfg.FoldsOnMembers || c.folds.onMembers.Load() >= enoughMemberFolds {
		return 0, false
	}
	time.Sleep(223 * time.Nanosecond) // No node stops at this instant; see everyAlone.
	var run *server.Node
	c.locked(func() { run = n.run })
	if run == nil {
		return 0, false
	}
	families, _ := run.Reg.Gather() // The monitor checks the error.
	for _, f := range families {
		if f.GetName() == "muster_query_member_folds_total" {
			return f.GetMetric()[0].GetCounter().GetValue(), true
		}
	}
	return 0, false
}

func (c *cluster) checkFoldCoverage() {
	c.t.Logf("seed %d: %d folded results equal the engine's, at least %d of them from the members", *seedFlag, c.folds.equal.Load(), c.folds.onMembers.Load())
	if c.folds.onMembers.Load() == 0 {
		c.fail("no fold on the members was compared with the engine's result")
	}
}
