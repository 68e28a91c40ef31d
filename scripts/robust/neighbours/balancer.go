package neighbours

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// A part is a set of series that is small enough to be counted with one query.
type part struct {
	tenant, metric string
	number         int
}

// A request writes one sample to each of its series.
type request struct {
	part
	series []prompb.TimeSeries
}

// newRequest returns a request with a float for n series, starting at the given ID.
func newRequest(p part, firstID, n int, at time.Time) request {
	series := make([]prompb.TimeSeries, n)
	for i := range series {
		id := firstID + i
		series[i].Labels = []prompb.Label{
			{Name: "__name__", Value: p.metric},
			{Name: "id", Value: strconv.Itoa(id)},
			{Name: "instance", Value: "host-" + strconv.Itoa(id%20) + ".example.org:9100"},
			{Name: "job", Value: "application"},
			{Name: "part", Value: strconv.Itoa(p.number)},
		}
		series[i].Samples = []prompb.Sample{{Timestamp: at.UnixMilli(), Value: float64(at.Unix())}}
	}
	return request{p, series}
}

// balancer sends each request to a random node that is in service. It does not hide failures by trying another node.
type balancer struct {
	client    *http.Client
	nodes     []*fleet.Node
	inService map[*fleet.Node]*sync.RWMutex // locked for reading by requests, and for writing by a restart

	mu    sync.Mutex
	acked map[part]int64
}

func newBalancer(nodes []*fleet.Node) *balancer {
	b := &balancer{
		client: &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 16}},
		nodes:  nodes, inService: map[*fleet.Node]*sync.RWMutex{}, acked: map[part]int64{},
	}
	for _, n := range nodes {
		b.inService[n] = &sync.RWMutex{}
	}
	return b
}

func (b *balancer) pick() (_ *fleet.Node, done func()) {
	for {
		if n := b.nodes[rand.IntN(len(b.nodes))]; b.inService[n].TryRLock() {
			return n, b.inService[n].RUnlock
		}
		time.Sleep(100 * time.Microsecond)
	}
}

func (b *balancer) restart(ctx context.Context, n *fleet.Node) error {
	b.inService[n].Lock()
	defer b.inService[n].Unlock()
	n.Stop()
	if err := n.Start(ctx); err != nil {
		return err
	}
	return n.AwaitReady(ctx)
}

// send retries a request until it is acknowledged, and records each attempt. Like Prometheus, it retries after 503 and
// after a transport error, which a refusal becomes if the node closes the connection before the body is sent.
func (b *balancer) send(ctx context.Context, req request, attempts *observations) error {
	raw, err := (&prompb.WriteRequest{Timeseries: req.series}).Marshal()
	if err != nil {
		return err
	}
	body := snappy.Encode(nil, raw)
	for attempt := 0; ; attempt++ {
		n, done := b.pick()
		began := time.Now()
		status, text := n.Post(ctx, b.client, req.tenant, body, attempt)
		done()
		if status/100 == 2 {
			attempts.add(began, nil)
			break
		}
		err := fmt.Errorf("tenant %s got %d from %s: %.200q", req.tenant, status, n.Name, text)
		attempts.add(began, err)
		mayRetry := status == http.StatusServiceUnavailable || status == 0
		if !mayRetry || fleet.Rest(ctx, 2*time.Second) != nil {
			return err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.acked[req.part] += int64(len(req.series))
	return nil
}

// query evaluates an expression over the given time until now. An empty or incomplete result is an error.
func (b *balancer) query(ctx context.Context, tenant, expr string, back time.Duration) error {
	n, done := b.pick()
	defer done()
	now := time.Now()
	params := url.Values{"query": {expr}, "start": {now.Add(-back).Format(time.RFC3339)}, "end": {now.Format(time.RFC3339)}, "step": {"15s"}}
	a, err := fleet.Ask(ctx, b.client, http.MethodGet, "http://"+n.Write+"/api/v1/query_range?"+params.Encode(), map[string]string{"THANOS-TENANT": tenant}, nil)
	if err != nil {
		return err
	}
	if a.Status != http.StatusOK || a.Header.Get("Muster-Complete") != "true" {
		return fmt.Errorf("tenant %s got %d from %s: %.400s", tenant, a.Status, n.Name, a.Body)
	}
	results, err := fleet.Results(a.Body)
	if err == nil && len(results) == 0 {
		return errors.New("the result of " + expr + " is empty")
	}
	return err
}
