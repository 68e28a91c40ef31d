package ingest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// asV2 sets the headers of remote write 2.0.
func asV2(r *http.Request) {
	r.Header.Set("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")
	r.Header.Set("X-Prometheus-Remote-Write-Version", "2.0.0")
}

func (n *node) postV2(raw []byte, change ...func(*http.Request)) *httptest.ResponseRecorder {
	return n.postRaw(snappy.Encode(nil, raw), append([]func(*http.Request){asV2}, change...)...)
}

// writtenOf returns the numbers of written samples, histograms and exemplars from the response
// headers.
func writtenOf(w *httptest.ResponseRecorder) string {
	var all []string
	for _, what := range []string{"Samples", "Histograms", "Exemplars"} {
		all = append(all, strings.Join(w.Header().Values("X-Prometheus-Remote-Write-"+what+"-Written"), ","))
	}
	return strings.Join(all, " ")
}

func TestRemoteWrite2AnswersCountWhatIsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Limits = limits.Values{SeriesPerRequest: 50} })
		n.storage.judge = func(ls labels.Labels) peerpb.Outcome {
			if ls.Get("instance") == "host-0001" {
				return peerpb.Outcome_SERIES_LIMIT
			}
			return peerpb.Outcome_STORED
		}
		mixed := writetest.Samples(10, now(), 1)
		mixed.Timeseries[5].Samples[0].Timestamp = 5
		mixed.Timeseries[7].Samples, mixed.Timeseries[7].Histograms = nil, []prompb.Histogram{{}}
		damaged := &writev2.Request{Symbols: []string{"x"}}
		noTable, _ := damaged.Marshal()
		v1, _ := writetest.Samples(1, now(), 1).Marshal()
		for _, c := range []struct {
			name    string
			raw     []byte
			change  func(*http.Request)
			status  int
			text    string
			written string
		}{
			{name: "good", raw: writetest.V2(t, writetest.Samples(1, now(), 1)), status: 204, written: "1 0 0"},
			{name: "empty", status: 204, written: "0 0 0"},
			{name: "parameters in another way", raw: writetest.V2(t, writetest.Samples(1, now(), 1)), change: header("Content-Type", `application/x-protobuf; charset=utf-8; proto="io.prometheus.write.v2.Request"`), status: 204, written: "1 0 0"},
			{name: "no version", raw: writetest.V2(t, writetest.Samples(1, now(), 1)), change: header("X-Prometheus-Remote-Write-Version", ""), status: 204, written: "1 0 0"},
			{name: "some refused", raw: writetest.V2(t, mixed), status: 400, text: "3 of 10 samples refused for good, 7 stored", written: "7 0 0"},
			{name: "too large", raw: writetest.V2(t, writetest.Samples(51, now(), 1)), status: 413, written: "0 0 0"},
			{name: "damaged table", raw: noTable, status: 400, text: "malformed body: the first symbol is not the empty string at byte 1", written: "0 0 0"},
			{name: "1.0 inside", raw: v1, status: 400, text: "field 1 of prometheus.WriteRequest at byte 0", written: "0 0 0"},
			{name: "another encoding", raw: v1, change: header("Content-Encoding", "zstd"), status: 415, text: "want snappy with remote write 2.0", written: "0 0 0"},
			{name: "another version", raw: v1, change: header("X-Prometheus-Remote-Write-Version", "3.0.0"), status: 400, text: "field 1 of prometheus.WriteRequest", written: "0 0 0"},
			{name: "an answer to 1.0", raw: v1, change: func(r *http.Request) {
				r.Header.Set("Content-Type", "application/x-protobuf")
				r.Header.Set("X-Prometheus-Remote-Write-Version", "0.1.0")
			}, status: 204, written: "  "},
		} {
			if c.change == nil {
				c.change = func(*http.Request) {}
			}
			w := n.postV2(c.raw, c.change)
			if w.Code != c.status || !strings.Contains(w.Body.String(), c.text) || writtenOf(w) != c.written {
				t.Errorf("%s: %d %q, written %q; want %d %q, %q", c.name, w.Code, w.Body, writtenOf(w), c.status, c.text, c.written)
			}
		}
	})
}

// Prometheus counts all samples that the X-Prometheus-Remote-Write-*-Written headers do not report
// as failed, so without the headers the whole request counts as failed. A 2xx response does not
// need them.
func TestRefusalsOfRemoteWrite1CountWhatIsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		mixed := writetest.Samples(10, now(), 1)
		mixed.Timeseries[5].Samples[0].Timestamp = 5
		for _, c := range []struct {
			name    string
			req     *prompb.WriteRequest
			status  int
			written string
		}{
			{"all stored", writetest.Samples(3, now(), 1), 204, "  "},
			{"one refused", mixed, 400, "9 0 0"},
			{"all refused", writetest.Samples(2, 5, 1), 400, "0 0 0"},
		} {
			if w := n.post(c.req); w.Code != c.status || writtenOf(w) != c.written {
				t.Errorf("%s: %d %q, written %q, want %q", c.name, w.Code, w.Body, writtenOf(w), c.written)
			}
		}
		if w := n.postRaw([]byte("nonsense")); writtenOf(w) != "0 0 0" {
			t.Errorf("malformed: %d, written %q", w.Code, writtenOf(w))
		}
	})
}

func TestDeferredRemoteWrite2AnswerCountsWhatIsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 2, func(c *Config) { c.QuorumTimeout = 300 * time.Millisecond })
		b.show(10, writetest.Table(t, 64, 2, 1, 1, 5)) // each slot has one replica
		first := writetest.Samples(40, now(), 1)
		testkit.Until(t, "both nodes store", func() bool { return b.nodes[0].post(first).Code == http.StatusNoContent })
		want := b.nodes[0].storage.count(tenantID)
		hung := make(chan struct{})
		b.nodes[1].storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		defer close(hung)
		w := b.nodes[0].postV2(writetest.V2(t, writetest.Samples(40, now()+1, 2)))
		if got := writtenOf(w); w.Code != http.StatusServiceUnavailable || want == 0 || want == 40 || got != fmt.Sprintf("%d 0 0", want) {
			t.Errorf("%d %q, written %q, want %d", w.Code, w.Body, got, want)
		}
	})
}

func TestRemoteWrite1And2WriteTheSameSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 2, 2, 5))
		at := now()
		b.nodes[0].mustPost(writetest.Realistic(0, 500, at), http.StatusNoContent)
		if w := b.nodes[1].postV2(writetest.V2(t, writetest.Realistic(0, 500, at+1))); w.Code != http.StatusNoContent || writtenOf(w) != "500 0 0" {
			t.Fatalf("%d %s, written %q", w.Code, w.Body, writtenOf(w))
		}
		series := 0
		for _, n := range b.nodes {
			for ls, points := range n.storage.content(tenantID) {
				series++
				if len(points) != 2 {
					t.Fatalf("%s: %s has %v", n.name, ls, points)
				}
			}
		}
		if series != 1000 {
			t.Errorf("%d series on all nodes, want each of 500 on two", series)
		}
	})
}

// A remote write 2.0 body may expand to many times its size when it is decoded. Memory is reserved
// as the decoded series grow.
func TestExpandedReferencesAreAdmitted(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, func(c *Config) { c.MaxDecodedBytes, c.InflightBytes = 8<<20, 8<<20 }, nil)
		req := writetest.Samples(100, now(), 1)
		for i := range req.Timeseries {
			req.Timeseries[i].Labels = append(req.Timeseries[i].Labels, prompb.Label{Name: "z", Value: strings.Repeat("long", 5000)})
		}
		if w := n.postV2(writetest.V2(t, req)); w.Code != http.StatusNoContent || writtenOf(w) != "100 0 0" {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		for len(req.Timeseries) < 1000 {
			req.Timeseries = append(req.Timeseries, req.Timeseries...)
		}
		if w := n.postV2(writetest.V2(t, req)); w.Code != http.StatusRequestEntityTooLarge || !strings.Contains(w.Body.String(), "its decoded series need more than") {
			t.Errorf("32 MB of labels in 8 MB: %d %s", w.Code, w.Body)
		}
		if inside, _ := n.ing.admission.Decoded.Usage(); inside != 0 {
			t.Error("something is still admitted")
		}
	})
}

// vmagent interprets 400 for a zstd body as a request for snappy: it resends the body and keeps
// using snappy. After 409 it drops the body.
func TestVictoriaMetricsSendersGetConflictInsteadOfBadRequest(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, func(c *Config) { c.MaxDecodedBytes = 1 << 20 }, nil)
		at := now()
		asVictoria := func(r *http.Request) {
			r.Header.Del("X-Prometheus-Remote-Write-Version")
			r.Header.Set("X-VictoriaMetrics-Remote-Write-Version", "1")
			r.Header.Set("Content-Encoding", "zstd")
		}
		mixed := writetest.Samples(10, at, 1)
		mixed.Timeseries[5].Samples[0].Timestamp = 5
		raw, err := mixed.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		want := "1 of 10 samples refused for good, 9 stored; older than out_of_order_window: 1, "
		if w := n.postRaw(writetest.Zstd(t, raw), asVictoria); w.Code != http.StatusConflict || !strings.HasPrefix(w.Body.String(), want) {
			t.Errorf("%d %q, want 409 %q", w.Code, w.Body, want)
		}
		if got := n.storage.count(tenantID); got != 9 {
			t.Errorf("%d samples are stored, want 9", got)
		}
		// After 413, vmagent would retry an oversized request forever, whatever its encoding.
		large := writetest.Samples(10, at, 1)
		large.Timeseries[0].Labels[0].Value = strings.Repeat("x", 1<<20)
		if raw, err = large.Marshal(); err != nil {
			t.Fatal(err)
		}
		asAgent := header("User-Agent", "vmagent")
		for name, c := range map[string]struct {
			answer *httptest.ResponseRecorder
			want   int
		}{
			"zstd":           {n.postRaw(writetest.Zstd(t, raw), asVictoria, asAgent), http.StatusConflict},
			"snappy":         {n.postRaw(snappy.Encode(nil, raw), asAgent), http.StatusConflict},
			"another sender": {n.postRaw(snappy.Encode(nil, raw)), http.StatusRequestEntityTooLarge},
		} {
			if c.answer.Code != c.want || !strings.Contains(c.answer.Body.String(), "larger than 1048576 bytes") {
				t.Errorf("too large, %s: %d %q, want %d", name, c.answer.Code, c.answer.Body, c.want)
			}
		}
		if raw, err = mixed.Marshal(); err != nil {
			t.Fatal(err)
		}
		// The status stays 400 if the body is not valid zstd, where switching to snappy may help,
		// and for senders other than vmagent.
		if w := n.postRaw([]byte("hello"), asVictoria); w.Code != http.StatusBadRequest {
			t.Errorf("no zstd: %d %q", w.Code, w.Body)
		}
		if w := n.postRaw(writetest.Zstd(t, raw), header("Content-Encoding", "zstd")); w.Code != http.StatusBadRequest {
			t.Errorf("another sender: %d %q", w.Code, w.Body)
		}
	})
}
