package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestWhatATenantsOwnerSees checks the reports on a tenant's senders, refused samples, relabelling
// rules and running queries, on a single node.
func TestWhatATenantsOwnerSees(t *testing.T) {
	testkit.Story(t)
	t.Parallel()
	b := slottedBed(t, 1, 1, fewSlots)
	b.cli(0, "tenant", "create", "a", "--relabel", `[{"source_labels":["__name__"],"regex":"go_.*","action":"drop"},{"target_label":"cluster","replacement":"eu"}]`)
	b.refusedAndStored(t)
	b.story(t, "reports", 0,
		`tenant relabel a 'up{job="node"}' go_gc`, "tenant relabel a -o json go_gc", `tenant relabel a up --relabel '[{"regex":".+","action":"labeldrop"}]'`,
		"tenant relabel a", "tenant relabel nosuch up", "cluster queries", "cluster queries -o json", "cluster queries --cancel n1-0")
	b.cancelsAQuery(t)
}

func (b *bed) refusedAndStored(t *testing.T) {
	t.Helper()
	at := time.Now().UnixMilli()
	status, text := b.verdict(0, "a", snappy.Encode(nil, body(
		sample{labels.FromStrings("__name__", "up", "job", "node"), at, 1}, sample{labels.FromStrings("__name__", "up", "job", "old"), 5, 1},
	)), "User-Agent", "Prometheus/3.16.0")
	require.Equal(t, http.StatusBadRequest, status, text)

	var senders admin.Senders
	require.Equal(t, http.StatusOK, b.report(0, "/senders?tenant=a", &senders))
	require.Len(t, senders.Senders, 1)
	got := senders.Senders[0]
	require.Positive(t, got.SamplesPerSecond)
	require.WithinDuration(t, time.Now(), got.Last, testkit.Patience)
	got.SamplesPerSecond, got.Last = 0, time.Time{}
	require.Equal(t, admin.Sender{Tenant: "a", From: "127.0.0.1", Client: "Prometheus/3.16.0", Protocol: "remote write 1.0", Nodes: []string{"n1"}, Refused: 1}, got)
	require.Equal(t, 1, senders.Total)
	require.Empty(t, senders.Missing)

	var refusals admin.Refusals
	require.Equal(t, http.StatusOK, b.report(0, "/tenants/a/refusals", &refusals))
	require.Len(t, refusals.Refusals, 1)
	refused := refusals.Refusals[0]
	require.WithinDuration(t, time.Now(), refused.Time, testkit.Patience)
	require.Contains(t, refused.Detail, "its clock is behind")
	refused.Time, refused.Detail = time.Time{}, ""
	require.Equal(t, admin.Refusal{Node: "n1", Reason: "older than out_of_order_window", Samples: 1, Series: `up{cluster="eu", job="old"}`, From: "127.0.0.1"}, refused)
}

// cancelsAQuery starts a query whose response exceeds the socket buffers and does not read it, so
// that the query keeps running until it is cancelled.
func (b *bed) cancelsAQuery(t *testing.T) {
	t.Helper()
	now := time.Now().Unix()
	b.write(0, "a", batch("wide", 100, now*1000)...)
	form := url.Values{"query": {"wide"}, "start": {fmt.Sprint(now)}, "end": {fmt.Sprint(now + 200)}, "step": {"0.02"}}
	resp, err := socketClient(b.nodes[0].node).Get("http://muster/api/v1/query_range?" + form.Encode())
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusOK, resp.StatusCode)

	var running prom.QueryList
	require.NoError(t, json.Unmarshal([]byte(b.cli(0, "cluster", "queries", "-o", "json")), &running))
	require.Len(t, running.Queries, 1)
	require.Equal(t, "wide", running.Queries[0].Query)
	require.Positive(t, running.Queries[0].MemoryBytes)
	id := running.Queries[0].ID
	require.Contains(t, b.cli(0, "cluster", "queries"), id+"  all tenants")

	asTenant := func(method, path string) (int, string) {
		req, err := http.NewRequest(method, "http://"+b.nodes[0].cfg.Write+"/api/v1/queries"+path, nil)
		require.NoError(t, err)
		req.Header.Set("THANOS-TENANT", "a")
		resp, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return resp.StatusCode, strings.TrimSpace(string(text))
	}
	status, text := asTenant(http.MethodGet, "")
	require.Equal(t, http.StatusOK, status)
	require.Equal(t, `{"queries":[],"missing":[],"recent":{"slowest":[],"largest":[],"failed":[]}}`, text)
	status, _ = asTenant(http.MethodDelete, "/"+id)
	require.Equal(t, http.StatusNotFound, status, "it is the operator's")

	require.Equal(t, "cancelled query "+id+"\n", b.cli(0, "cluster", "queries", "--cancel", id))
	_, err = io.Copy(io.Discard, resp.Body)
	require.Error(t, err, "the answer is cut")
	testkit.Eventually(b.t, "the query has ended", func() error {
		require.Equal(t, http.StatusOK, b.report(0, "/queries", &running))
		if len(running.Queries) > 0 {
			return fmt.Errorf("%v", running)
		}
		return nil
	})
	require.Regexp(t, `Failed queries of the last hour:\n.*\n.* n1 +all tenants +\S+ +100 .* wide +the query was cancelled by `, b.cli(0, "cluster", "queries"))
}
