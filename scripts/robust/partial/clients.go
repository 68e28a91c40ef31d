package partial

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// The kinds of requests.
const (
	kindWrite = "write"
	kindQuery = "query"
	kindReady = "readiness check"
)

var client = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: requestTimeout}}

// request is one attempt, which is never retried. Its times are measured from the start of the fault.
type request struct {
	kind, target string
	began, ended time.Duration // ended is 0 while the request runs
	err          error
}

func (q *request) String() string {
	return fmt.Sprintf("%s on %s from %s to %s: %.400v", q.kind, q.target, seconds(q.began), seconds(q.ended), q.err)
}

// startClients starts the dashboard and the probes. A slow response does not delay the next request.
func (t *trial) startClients(ctx context.Context) (stop func()) {
	ticking, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	every := func(interval time.Duration, do func(turn int)) {
		running.Go(func() {
			for turn := 0; fleet.Rest(ticking, interval) == nil; turn++ {
				running.Go(func() { do(turn) })
			}
		})
	}
	every(pollInterval, func(int) { t.observeStatus(ctx) })
	every(time.Second, func(turn int) {
		t.record(kindQuery, balancerName, func() error { return t.refreshPanel(ctx, turn) })
	})
	for _, n := range t.Fleet.Nodes {
		every(pollInterval, func(turn int) { t.probe(ctx, n, turn) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// record sends a request, and reports whether it succeeded.
func (t *trial) record(kind, target string, send func() error) bool {
	t.mu.Lock()
	q := &request{kind: kind, target: target, began: t.elapsed()}
	t.requests = append(t.requests, q)
	t.mu.Unlock()
	err := send()
	t.mu.Lock()
	defer t.mu.Unlock()
	q.ended = t.elapsed()
	q.err = err
	return err == nil
}

// awaitResponses waits for the running requests, so that the end of the fault does not rescue a request that hangs.
func (t *trial) awaitResponses(ctx context.Context) error {
	now := t.elapsed()
	return fleet.Await(ctx, pollInterval, func() error {
		t.mu.Lock()
		defer t.mu.Unlock()
		if slices.ContainsFunc(t.requests, func(q *request) bool { return q.ended == 0 && q.began < now && t.mustSucceed(q) }) {
			return errors.New("requests are still running")
		}
		return nil
	})
}

func (t *trial) observeStatus(ctx context.Context) {
	st, err := t.witness.LocalStatus(ctx)
	if err != nil {
		st = fleet.Status{Problems: []string{err.Error()}}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.statuses = append(t.statuses, observedStatus{st, t.elapsed()})
}

// probe checks a node's readiness. A ready node then gets a small write or query, which bypasses the load balancer.
func (t *trial) probe(ctx context.Context, n *fleet.Node, turn int) {
	ready := t.record(kindReady, n.Name, func() error {
		_, err := get(ctx, n.HTTP, "/-/ready", nil)
		return err
	})
	switch {
	case !ready:
	case turn%2 == 0:
		t.record(kindWrite, n.Name, func() error { return writeProbe(ctx, n) })
	default:
		t.record(kindQuery, n.Name, func() error { return expectSum(ctx, n.Write, `count({instance="10.12.0.1:8080"})`, load.Names) })
	}
}

func writeProbe(ctx context.Context, n *fleet.Node) error {
	body, err := fleet.Samples("probe_"+n.Name, 50, strconv.Itoa, 1, time.Now())
	if err != nil {
		return err
	}
	if status, text := n.Post(ctx, client, probeTenant, body, 0); status/100 != 2 {
		return fmt.Errorf("%d %s", status, text)
	}
	return nil
}

// refreshPanel sends one of the dashboard's queries to the load balancer: a count, a graph, or a variable's values.
func (r *run) refreshPanel(ctx context.Context, turn int) (err error) {
	metric := load.Name(turn)
	now := time.Now().Unix()
	form := url.Values{"start": {fmt.Sprint(now - 300)}, "end": {fmt.Sprint(now)}}
	switch turn % 3 {
	case 0:
		err = expectSum(ctx, balancerAddress, "count("+metric+")", r.Series/load.Names)
	case 1:
		form.Set("query", "sum(rate("+metric+"[1m]))")
		form.Set("step", scrapeInterval.String())
		_, err = get(ctx, balancerAddress, "/api/v1/query_range", form)
	default:
		_, err = get(ctx, balancerAddress, "/api/v1/label/pod/values", form)
	}
	return err
}

func expectSum(ctx context.Context, address, expr string, want int) error {
	body, err := get(ctx, address, "/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return err
	}
	sum, err := fleet.SumOf(body)
	if err == nil && sum != int64(want) {
		return fmt.Errorf("%w: %s is %d instead of %d", errNeverAllowed, expr, sum, want)
	}
	return err
}

// get sends a request as the main tenant, and returns an error unless the status is 200.
func get(ctx context.Context, address, path string, form url.Values) ([]byte, error) {
	a, err := fleet.Ask(ctx, client, http.MethodGet, "http://"+address+path+"?"+form.Encode(), map[string]string{"THANOS-TENANT": tenant}, nil)
	if err == nil && a.Status != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, a.Status, bytes.TrimSpace(a.Body))
	}
	return a.Body, err
}
