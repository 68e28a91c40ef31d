package life

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// queryInterval is the mean interval between background queries.
const queryInterval = 10 * time.Minute

// queryCounts counts the background queries and how many of their results were complete.
type queryCounts struct{ all, complete int }

// queryContinuously queries random nodes for random tenants, and fails the test if a result that is
// marked complete differs from the samples that the test wrote.
func (c *cluster) queryContinuously(random *rand.Rand) (stop func() queryCounts) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var counts queryCounts
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(random.Int64N(int64(2 * queryInterval)))):
			}
			up, tenants := c.running(), c.liveTenants()
			if len(up) == 0 {
				continue
			}
			span := []time.Duration{time.Hour, time.Hour, maxLateness, day}[random.IntN(4)]
			counts.all++
			if tenants[random.IntN(len(tenants))].query(up[random.IntN(len(up))], span) == nil {
				counts.complete++
			}
		}
	})
	return func() queryCounts { cancel(); running.Wait(); return counts }
}

// query reads the tenant's raw samples for the given duration up to now through a node. It returns
// an error if the result is not marked complete, and fails the test if a result marked complete is
// wrong. A result that warns only of dropped blocks must be complete from the time that it names.
func (t *tenant) query(n *node, span time.Duration) error {
	now := time.Now().Truncate(time.Second)
	form := url.Values{"query": {fmt.Sprintf("m[%ds]", span/time.Second)}, "time": {strconv.FormatInt(now.Unix(), 10)}}
	a, err := fleet.Ask(context.Background(), t.cluster.Client, http.MethodGet, "http://"+n.cfg.Write+"/api/v1/query?"+form.Encode(), map[string]string{"THANOS-TENANT": t.name}, nil)
	if err != nil {
		return err
	}
	from := max(now.Add(-span).UnixMilli(), t.horizon())
	if a.Header.Get("Muster-Complete") != "true" {
		excused := t.excusedBefore(a.Body)
		if excused == 0 {
			return fmt.Errorf("%s returned no complete result for tenant %s: %d %.500s", n, t.name, a.Status, a.Body)
		}
		from = max(from, excused-1)
	}
	samples, err := t.parse(a.Body)
	if err == nil {
		_, err = t.compare(samples, expectation{from: from, to: now.UnixMilli(), ackedBefore: now.UnixMilli()})
	}
	if err != nil && t.isLive() {
		t.cluster.fail("a complete result from %s differs from the ledger: %v", n, err)
	}
	return nil
}

// parse returns the samples in a query response, and checks their values and order.
func (t *tenant) parse(body []byte) (found, error) {
	var answer struct {
		Data struct{ Result []matrixSeries }
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		return nil, err
	}
	samples := found{}
	for _, s := range answer.Data.Result {
		id, _ := strconv.Atoi(s.Metric.ID)
		count := len(samples)
		for _, p := range s.Values {
			at := int64(p[0].number*1000 + 0.5)
			if samples[point{id, at}] = anyHolder; id < histogramSeries || int64(p[1].number) != t.value(id, at) {
				return nil, fmt.Errorf("series %d has the wrong value %v at %d", id, p[1].number, at)
			}
		}
		for _, p := range s.Histograms {
			at, h := int64(p.Timestamp), p.Histogram
			want := t.histogram(id, at)
			if samples[point{id, at}] = anyHolder; id >= histogramSeries || float64(h.Count) != want.Count || float64(h.Sum) != want.Sum || len(h.Buckets) != 2 || float64(h.Buckets[0].Count) != want.PositiveBuckets[0] {
				return nil, fmt.Errorf("series %d has the wrong histogram %v at %d", id, h, at)
			}
		}
		if len(samples)-count != len(s.Values)+len(s.Histograms) {
			return nil, fmt.Errorf("series %d has a duplicate sample", id)
		}
	}
	return samples, nil
}

// matrixSeries is one series in the result of a range selector.
type matrixSeries struct {
	Metric     struct{ ID string }
	Values     [][2]quotedOrNot
	Histograms []model.SampleHistogramPair
}

// quotedOrNot is a JSON number, with or without quotes. It is much cheaper than model.SamplePair.
type quotedOrNot struct{ number float64 }

func (q *quotedOrNot) UnmarshalJSON(text []byte) (err error) {
	if text[0] == '"' {
		text = text[1 : len(text)-1]
	}
	q.number, err = strconv.ParseFloat(string(text), 64)
	return err
}
