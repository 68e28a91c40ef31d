package ingest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Thanos' dashboards and alerts for receivers use these metrics.
func TestThanosMetrics(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.QuorumTimeout = 2 * time.Second })
		n, reg := b.nodes[0], prometheus.NewPedanticRegistry()
		defer n.ing.Close() // closes the original Ingester, which the gRPC server still uses; cleanup closes its replacement
		n.ing = New(n.ing.cfg, n.storage, n, nil, nil, reg)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		held, entered := make(chan struct{}), make(chan struct{}, 3)
		for _, o := range b.nodes {
			o.storage.set(func(s *promStorage) {
				s.judge = func(ls labels.Labels) peerpb.Outcome {
					if ls.Get("instance") == "host-0002" {
						return peerpb.Outcome_SERIES_LIMIT
					}
					return peerpb.Outcome_STORED
				}
				s.gate = func(string) error { entered <- struct{}{}; <-held; return nil }
			})
		}
		answer := make(chan int)
		go func() { answer <- n.post(writetest.Samples(2, now(), 1)).Code }()
		for range b.nodes[1:] {
			<-entered
		}
		inflight := func(want int) string {
			return fmt.Sprintf("# HELP http_inflight_requests Write requests currently being served, by tenant.\n# TYPE http_inflight_requests gauge\n"+
				"http_inflight_requests{handler=\"receive\",method=\"post\",tenant=\"team-a\"} %d\n", want)
		}
		if err := testutil.GatherAndCompare(reg, strings.NewReader(inflight(1)), "http_inflight_requests"); err != nil {
			t.Error(err)
		}
		close(held)
		if code := <-answer; code != http.StatusNoContent {
			t.Fatal(code)
		}
		for _, o := range b.nodes {
			o.storage.set(func(s *promStorage) { s.gate = nil })
		}
		n.mustPost(writetest.Samples(3, now()+1, 1), http.StatusBadRequest)
		testkit.Until(t, "the peers have answered", func() bool {
			return value(t, reg, `thanos_receive_forward_requests_total{result="success"}`) == 4
		})
		b.nodes[1].Kill()
		b.nodes[2].Kill()
		testkit.Until(t, "the streams are down", func() bool {
			return n.post(writetest.Samples(1, now()+2, 1)).Code == http.StatusServiceUnavailable
		})
		const want = `
# HELP thanos_receive_head_series_limited_requests_total Write requests in which series were refused because the active_series limit was reached.
# TYPE thanos_receive_head_series_limited_requests_total counter
thanos_receive_head_series_limited_requests_total{tenant="team-a"} 1
`
		if err := testutil.GatherAndCompare(reg, strings.NewReader(inflight(0)+want[1:]),
			"http_inflight_requests", "thanos_receive_head_series_limited_requests_total"); err != nil {
			t.Error(err)
		}
		for name, want := range map[string]float64{
			`thanos_receive_write_samples{code="204",tenant="team-a"}`:                                                       2,
			`thanos_receive_write_samples{code="400",tenant="team-a"}`:                                                       3,
			`thanos_receive_write_timeseries{code="400",tenant="team-a"}`:                                                    3,
			`thanos_receive_replications_total{result="success"}`:                                                            2,
			`http_request_duration_seconds{code="400",handler="receive",method="post",tenant="team-a"}`:                      -1,
			`http_request_size_bytes{code="204",handler="receive",method="post",tenant="team-a"}`:                            -1,
			`http_requests_total{code="400",handler="receive",method="post",tenant="team-a"}`:                                1,
			`muster_ingest_samples_refused_total{reason="series would be new and active_series is reached",tenant="team-a"}`: 1,
		} {
			if got, ok := gathered(t, reg, name); !ok || (want >= 0 && got != want) {
				t.Errorf("%s is %v (%v), want %v", name, got, ok, want)
			}
		}
		if got, _ := gathered(t, reg, `thanos_receive_replications_total{result="error"}`); got == 0 {
			t.Error("no write without a quorum is counted")
		}
		if got, _ := gathered(t, reg, `thanos_receive_forward_requests_total{result="error"}`); got == 0 {
			t.Error("no lost share is counted")
		}
	})
}

// metric returns the value of a node's metric.
func (n *node) metric(name string) float64 { return value(n.t, n.reg, name) }

func value(t testing.TB, reg prometheus.Gatherer, name string) float64 {
	t.Helper()
	v, _ := gathered(t, reg, name)
	return v
}

// gathered returns the value of a metric by name and labels. For a summary or histogram it returns
// the sum.
func gathered(t testing.TB, reg prometheus.Gatherer, name string) (float64, bool) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			var pairs []string
			for _, l := range m.Label {
				pairs = append(pairs, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
			}
			if f.GetName()+"{"+strings.Join(pairs, ",")+"}" != name {
				continue
			}
			return m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetSummary().GetSampleSum() + m.GetHistogram().GetSampleSum(), true
		}
	}
	return 0, false
}
