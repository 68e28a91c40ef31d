package ingest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Two senders write different values for the same series and timestamp, while as many replicas are
// down as the quorum tolerates. Neither sender may be blocked until the replicas return, and their
// next samples must be stored.
func TestConflictingSendersAreNotBlockedWhileReplicasAreDown(t *testing.T) {
	testkit.Long(t)
	floats := func(at int64, value float64) *prompb.WriteRequest { return writetest.Samples(1, at, value) }
	histograms := func(at int64, value float64) *prompb.WriteRequest {
		req := writetest.Samples(1, at, value)
		req.Timeseries[0].Samples = nil
		req.Timeseries[0].Histograms = []prompb.Histogram{prompb.FromIntHistogram(at, tsdbutil.GenerateTestHistogram(int64(value)))}
		return req
	}
	for _, c := range []struct {
		name              string
		nodes, rf, quorum int
		req               func(at int64, value float64) *prompb.WriteRequest
	}{
		{"two replicas, one answer", 2, 2, 1, floats},
		{"three replicas", 3, 3, 2, floats},
		{"histograms", 3, 3, 2, histograms},
		{"five replicas", 5, 5, 3, floats},
		{"three replicas, one answer", 3, 3, 1, floats},
	} {
		t.Run(c.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, c.nodes, nil)
				one, two, at := b.nodes[0], b.nodes[c.quorum-1], now()
				b.show(10, writetest.Table(t, 1, 1, 1, 1, 5)) // only n1 stores the first value
				one.mustPost(c.req(at, 1), http.StatusNoContent)
				b.show(20, writetest.Table(t, 1, c.nodes, c.rf, c.quorum, 15))
				for _, n := range b.nodes[c.quorum:] {
					n.Kill()
				}
				for range 2 {
					text := two.mustPost(c.req(at, 2), http.StatusBadRequest)
					if !strings.Contains(text, "1 of 1 samples refused for good, 0 stored; another value is held at that time: 1, ") {
						t.Fatal(text)
					}
					if w := one.postV2(writetest.V2(t, c.req(at, 2))); w.Code != http.StatusBadRequest || writtenOf(w) != "0 0 0" {
						t.Fatalf("%d, written %s: %s", w.Code, writtenOf(w), w.Body)
					}
				}
				one.mustPost(c.req(at+1, 3), http.StatusNoContent)
				two.mustPost(c.req(at+2, 4), http.StatusNoContent)
			})
		})
	}
}

// In every protocol, a conflict is a permanent refusal that affects only the conflicting sample.
func TestConflictIsNamedInEachProtocolWhileAReplicaIsDown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[1].storage.set(func(s *promStorage) {
			s.judge = func(ls labels.Labels) peerpb.Outcome {
				if ls.Get("__name__") == "other" {
					return peerpb.Outcome_CONFLICT
				}
				return peerpb.Outcome_STORED
			}
		})
		b.nodes[2].Kill()
		n, at := b.nodes[0], now()
		req := request(sampleAt(at, "__name__", "other"), sampleAt(at, "__name__", "up"))
		for name, c := range map[string]struct {
			answer *httptest.ResponseRecorder
			status int
		}{
			"remote write 1.0": {n.post(req), http.StatusBadRequest},
			"remote write 2.0": {n.postV2(writetest.V2(t, req)), http.StatusBadRequest},
			"OTLP":             {n.export(inOTLP(t, gauges(at, "other", "up"))), http.StatusOK},
			"OTLP, one point":  {n.export(inOTLP(t, gauges(at, "other"))), http.StatusBadRequest},
		} {
			if c.answer.Code != c.status || !strings.Contains(c.answer.Body.String(), refusalTexts[0]) {
				t.Errorf("%s: %d %s", name, c.answer.Code, c.answer.Body)
			}
		}
	})
}

// One replica reports a conflict and another reports that the slot has moved. The write must try
// the slot's new replica, with which the sample may still reach a quorum.
func TestConflictWaitsForTheReplicaThatTookTheSlot(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, nil)
		before := writetest.Table(t, 64, 3, 3, 2, 5)
		b.show(10, before)
		b.nodes[1].storage.set(func(s *promStorage) {
			s.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_CONFLICT }
		})
		after := grown(t, before)
		for _, n := range b.nodes[2:] { // the slot's old and new replicas both know that the slot has moved
			n.ing.SetView(b.view(n, 20, after, nil))
		}
		answer := make(chan *httptest.ResponseRecorder)
		go func() { answer <- b.nodes[0].post(writetest.Samples(1, now(), 1)) }()
		synctest.Wait()
		b.show(20, after)
		if w := <-answer; w.Code != http.StatusNoContent {
			t.Errorf("%d %s", w.Code, w.Body)
		}
	})
}
