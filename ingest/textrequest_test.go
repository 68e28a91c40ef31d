package ingest

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// push sends text with the content type that curl uses by default.
func (n *node) push(query, body string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(n.t.Context(), http.MethodPost, "/api/v1/import/prometheus?"+query, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, f := range change {
		f(r)
	}
	w := httptest.NewRecorder()
	n.ing.ServeText(w, r, tenantID)
	return w
}

func (n *node) mustPush(query, body string, want int) string {
	n.t.Helper()
	w := n.push(query, body)
	require.Equal(n.t, want, w.Code, w.Body.String())
	return w.Body.String()
}

func TestTextIsStoredWithTheRequestsTimeInEveryEncoding(t *testing.T) {
	const body = "a{b=\"c+d%20&extra_label=e=f\"} 1\n"
	gzipped := string(writetest.Gzip(t, []byte(body)))
	zstandard := string(writetest.Zstd(t, []byte(body)))
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		want := map[int64]float64{}
		for _, c := range [][2]string{{body, ""}, {body, "identity"}, {gzipped, "gzip"}, {gzipped, ""}, {zstandard, "zstd"}, {zstandard, ""}} {
			time.Sleep(time.Second)
			want[now()] = 1
			w := n.push("", c[0], header("Content-Encoding", c[1]))
			require.Equal(t, http.StatusNoContent, w.Code, w.Body.String())
		}
		require.Equal(t, map[string]map[int64]float64{`{__name__="a", b="c+d%20&extra_label=e=f"}`: want}, n.storage.content(tenantID))
	})
}

func TestExtraLabelsHaveThePrecedenceOfVictoriaMetrics(t *testing.T) {
	n := single(t, nil, nil)
	n.mustPush("extra_label=job=first&extra_label=job=a=b&extra_label=kept=", `up{job="body",kept="body"} 1`, http.StatusNoContent)
	n.has(tenantID, `{__name__="up", job="a=b", kept="body"}`)
}

func TestARefusedTextRequestStoresNothingAndFreesItsMemory(t *testing.T) {
	n := single(t, func(c *Config) { c.MaxRequestBytes, c.MaxDecodedBytes = 2<<20, 4<<20 }, func(tn *view.Tenant) {
		tn.Limits = limits.Values{SamplesPerRequest: 5000}
	})
	const good = "# TYPE a gauge\na 1\n"
	bomb := string(writetest.Gzip(t, []byte(strings.Repeat("\n", 5<<20))))
	for _, c := range []struct {
		query, body, header, value string
		status                     int
		text                       string
	}{
		{body: good + "b\n", status: 400, text: "line 3, "},
		{body: good, header: "Content-Type", value: "application/openmetrics-text; version=1.0.0", status: 400, text: "without \"# EOF\""},
		{body: good, header: "Content-Type", value: "multipart/form-data; boundary=x", status: 415, text: "instead of -F"},
		{body: good, header: "Content-Type", value: "application/x-protobuf", status: 415, text: "/api/v1/receive"},
		{body: good, header: "Content-Encoding", value: "br", status: 415, text: "want gzip, zstd or none"},
		{body: good, header: "Content-Encoding", value: "gzip", status: 400, text: "want gzip, but"},
		{query: "extra_label=job", body: good, status: 400, text: "want NAME=VALUE"},
		{query: "extra_label==a", body: good, status: 400, text: "want NAME=VALUE"},
		{query: "extra_label=a=%ff", body: good, status: 400, text: "in UTF-8"},
		{query: "extra_label=a=b;c", body: good, status: 400, text: "percent-encode"},
		{query: "timestamp=1", body: good, status: 400, text: `unknown parameter "timestamp"`},
		{body: strings.Repeat("\n", 3<<20), status: 413, text: "request body is larger"},
		{body: bomb, status: 413, text: "decoded body is larger"},
		{body: good + strings.Repeat("a", 1<<20) + " 1\n", status: 413, text: "bytes in line 3"},
		{body: good + strings.Repeat("a", 1<<19) + " 1\n", status: 413, text: "decoded series need more"},
		{query: "extra_label=a=" + strings.Repeat("b", 8000), body: strings.Repeat("a 1\n", 4000), status: 413, text: "decoded series need more"},
		{body: strings.Repeat("a 1\n", 5001), status: 413, text: "more than 5000 samples"},
	} {
		w := n.push(c.query, c.body, header(c.header, c.value))
		require.Equal(t, c.status, w.Code, c.text)
		require.Contains(t, w.Body.String(), c.text)
		reserved, _ := n.ing.admission.Decoded.Usage()
		require.Zero(t, reserved, c.text)
	}
	n.has(tenantID)
	require.Empty(t, n.storage.families())
	n.mustPush("", good, http.StatusNoContent)
	require.Len(t, n.storage.families(), 1)
}

func TestTextIsSplitAndRelabelledAfterExtraLabels(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{
			tenantID: {}, "a": {Relabel: []*relabel.Config{without("job")}}, "b": {Limits: limits.Values{LabelValueLength: 5}},
		}, nil)
		text := n.mustPush("extra_label=job=j", "up{team=\"a\"} 1\nup{team=\"b\"} 1\ntoo_long{team=\"b\"} 1\nup 1\n", http.StatusBadRequest)
		require.Contains(t, text, "1 of 4 samples refused for good, 3 stored")
		n.mustPush("extra_label=team=b", "moved{team=\"a\"} 1\n", http.StatusNoContent)
		n.has("a", `{__name__="up"}`)
		n.has("b", `{__name__="up", job="j"}`, `{__name__="moved"}`)
		n.has(tenantID, `{__name__="up", job="j"}`)
	})
}

func TestTextNeedsAQuorum(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(1, writetest.Table(t, 4, 3, 3, 2, 1))
		full := func(s *promStorage) { s.gate = func(string) error { return errors.New("no room") } }
		b.nodes[2].storage.set(full)
		b.nodes[0].mustPush("", "a_total 1 # {id=\"x\"} 1\n# EOF\n", http.StatusNoContent)
		synctest.Wait()
		b.nodes[1].has(tenantID, `{__name__="a_total"}`)
		require.Len(t, b.nodes[1].storage.exemplars(), 1)
		b.nodes[1].storage.set(full)
		b.nodes[0].mustPush("", "b 1\n", http.StatusServiceUnavailable)
	})
}

func TestTextIsRateLimited(t *testing.T) {
	n, _ := bounded(t, limits.Values{SamplesPerSecond: 1, BurstSamples: 10})
	n.mustPush("", strings.Repeat("a 1\n", 50), http.StatusNoContent)
	n.mustPush("", "b 1\n", http.StatusTooManyRequests)
}

func TestTextOfAPairIsStoredOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		const query = "extra_label=cluster=eu&extra_label=__replica__="
		var want []int64
		for range 4 {
			at := now()
			want = append(want, at)
			p.nodes[0].mustPush(query+"a", "up 1\n", http.StatusNoContent)
			time.Sleep(time.Second)
			p.nodes[1].mustPush(query+"b", fmt.Sprintf("up 1 %d\n", at+1), http.StatusNoContent)
			time.Sleep(scrapeInterval - time.Second)
		}
		require.Equal(t, want, p.times("up"))
	})
}
