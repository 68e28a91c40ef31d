package life

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// graphQuery returns the histograms of series 0, and a value that each sample of another series changes. PromQL
	// adds a warning for sort.
	graphQuery = `sort(m{id="0"} or count_over_time(m[30m]))`
	graphStep  = 30 * time.Minute
	graphRange = 30 * time.Hour

	// totalsQuery is computed from summaries, because it leaves out the histogramSeries. Its longer range reaches the
	// bucket and the expired samples.
	totalsQuery = `count_over_time(m{id!~"[0-2]"}[3d]) or label_replace(increase(m{id!~"[0-2]"}[12h]), "of", "increase", "", "")`
)

// graph is the part of a response that the result cache must not change. It is empty after a failure.
type graph struct {
	data, warnings string
	complete       bool
}

// describeDifference shows two responses around the first byte in which their data differ.
func describeDifference(a, b graph) string {
	same := 0
	for same < min(len(a.data), len(b.data)) && a.data[same] == b.data[same] {
		same++
	}
	describe := func(g graph) string {
		return fmt.Sprintf("complete: %v, warnings: %.1000s, data: %.600s", g.complete, g.warnings, g.data[max(same-100, 0):])
	}
	return describe(a) + "\n" + describe(b)
}

// refreshGraph fails the test if a node's result cache changes a response, or if a complete response differs from the
// ledger.
func (t *tenant) refreshGraph(n *node) {
	end := time.Now().Truncate(graphStep).Add(graphStep)
	var previous [2]graph
	for range 3 { // A write or a fault between two requests causes a difference too, but not the same one twice.
		want := expectation{from: end.Add(-graphRange).UnixMilli(), to: end.UnixMilli(), ackedBefore: time.Now().UnixMilli(), imported: t.cluster.readsBucket(n)}
		cached := t.askGraph(n, end, "")
		if want.imported = want.imported && t.cluster.readsBucket(n); !want.imported {
			want.from = max(want.from, t.horizon())
		}
		if err := t.checkGraph(cached, want); err != nil && t.isLive() {
			t.cluster.fail("a cached graph from %s differs from the ledger: %v", n, err)
		}
		uncached := t.askGraph(n, end, "no-store")
		if uncached == (graph{}) || cached == uncached {
			return
		}
		if previous == [2]graph{cached, uncached} {
			t.cluster.fail("a cached graph from %s differs from the uncached graph of %s:\n%s", n, t.name, describeDifference(cached, uncached))
		}
		previous = [2]graph{cached, uncached}
	}
}

func (t *tenant) askGraph(n *node, end time.Time, cacheControl string) graph {
	form := url.Values{"query": {graphQuery}, "start": {fmt.Sprint(end.Add(-graphRange).Unix())}, "end": {fmt.Sprint(end.Unix())}, "step": {fmt.Sprint(graphStep.Seconds())}}
	return t.askCached(n, "query_range", form, cacheControl)
}

// refreshTotals fails the test if a node's summaries change the response to an instant query. With the parameter stats,
// the engine reads all samples.
func (t *tenant) refreshTotals(n *node) {
	at := fmt.Sprint(time.Now().Unix())
	var previous [2]graph
	for range 3 { // as in refreshGraph
		cached := t.askCached(n, "query", url.Values{"query": {totalsQuery}, "time": {at}}, "")
		plain := t.askCached(n, "query", url.Values{"query": {totalsQuery}, "time": {at}, "stats": {"true"}}, "")
		if plain == (graph{}) || cached == plain {
			return
		}
		if previous == [2]graph{cached, plain} {
			t.cluster.fail("a result from the summaries of %s differs from the engine's result for %s:\n%s", n, t.name, describeDifference(cached, plain))
		}
		previous = [2]graph{cached, plain}
	}
}

func (t *tenant) askCached(n *node, route string, form url.Values, cacheControl string) graph {
	header := map[string]string{"THANOS-TENANT": t.name, "Cache-Control": cacheControl}
	a, err := fleet.Ask(context.Background(), t.cluster.Client, http.MethodGet, "http://"+n.cfg.Write+"/api/v1/"+route+"?"+form.Encode(), header, nil)
	var answer struct {
		Data     struct{ Result json.RawMessage }
		Warnings json.RawMessage
	}
	if err != nil || a.Status != http.StatusOK || json.Unmarshal(a.Body, &answer) != nil {
		return graph{}
	}
	return graph{string(answer.Data.Result), string(answer.Warnings), a.Header.Get("Muster-Complete") == "true"}
}

// checkGraph returns an error if a complete graph counts fewer samples than were acknowledged, or more than were sent.
func (t *tenant) checkGraph(g graph, want expectation) error {
	if !g.complete {
		return nil
	}
	var result []matrixSeries
	if err := json.Unmarshal([]byte(g.data), &result); err != nil {
		return err
	}
	least, most := t.countPerStep(want)
	for _, s := range result {
		id, _ := strconv.Atoi(s.Metric.ID)
		for _, v := range s.Values {
			p := point{id, int64(v[0].number) * 1000}
			least[p] -= int(v[1].number)
			if int(v[1].number) > most[p] {
				return fmt.Errorf("series %d of %s has %.0f samples at %s, but %d were sent and not deleted", id, t.name, v[1].number, age(time.UnixMilli(p.at)), most[p])
			}
		}
	}
	for p, lacking := range least {
		if lacking > 0 && p.series != 0 {
			return fmt.Errorf("series %d of %s lacks %d acknowledged samples at %s", p.series, t.name, lacking, age(time.UnixMilli(p.at)))
		}
	}
	return nil
}

// countPerStep returns how many samples each series must and may have at each step of a graph.
func (t *tenant) countPerStep(want expectation) (least, most map[point]int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	least, most = map[point]int{}, map[point]int{}
	for _, s := range slices.Concat(t.ledger, t.imported) {
		step := time.UnixMilli(s.at - 1).Truncate(graphStep).Add(graphStep).UnixMilli()
		if step > want.to || step < want.to-graphRange.Milliseconds() {
			continue
		}
		due := s.acked != 0 && s.acked < want.ackedBefore && s.at > want.from && (want.imported || !s.imported)
		for _, id := range s.series() {
			mayLack, mustLack := t.isDeleted(point{id, s.at}, want.ackedBefore)
			if due && !mayLack {
				least[point{id, step}]++
			}
			if !mustLack {
				most[point{id, step}]++
			}
		}
	}
	return least, most
}
