package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestDeletedSeriesAreHiddenOnThreeNodes(t *testing.T) { deletedSeriesAreHidden(t, 3) }
func TestDeletedSeriesAreHiddenOnFiveNodes(t *testing.T)  { deletedSeriesAreHidden(t, 5) }

func deletedSeriesAreHidden(t *testing.T, nodes int) {
	inBubble(t, func(t *testing.T) {
		const selector = `{secret=~"s.+"}`
		b, last := slottedBed(t, nodes, 3, fewSlots), nodes-1
		b.writeSecrets("a")
		b.write(0, "b", sample{labels.FromStrings("__name__", "other", "secret", "same"), time.Now().UnixMilli(), 1})
		testkit.Eventually(t, "all replicas have the series", func() error { return b.placed("a", 60) })
		b.requireSecrets(true)

		b.stop(last)
		require.Equal(t, []admin.MetricSeries{{Metric: "m", Series: 30}}, b.seriesDelete(1, selector, "--dry-run").Matched.Largest)
		first := b.seriesDelete(1, selector)
		require.Len(t, first.Applied, nodes-1)
		b.requireSecrets(false)
		b.start(last)
		require.Len(t, b.query(last, "-t", "a", "m"), 30, "the first complete result of the returning node")
		b.settle()
		b.requireSecrets(false)
		require.Zero(t, b.seriesDelete(last, selector, "--dry-run").Matched.Series)

		b.cli(last, "series", "undelete", "-t", "a", fmt.Sprint(first.ID))
		b.requireSecrets(true)

		b.cli(0, "settings", "set", "deletion_delay=5s")
		second := b.seriesDelete(0, selector)
		require.Equal(t, admin.DeletionPending, second.Deletion.State)
		testkit.Until(t, "the deletion is final", func() bool {
			time.Sleep(time.Second)
			return strings.Contains(b.cli(1, "series", "deletions"), "eras")
		})
		_, msg, code := b.try(0, "series", "undelete", "-t", "a", fmt.Sprint(second.ID))
		require.Equal(t, exitConflict, code, msg)
		b.requireSecrets(false)
		require.Len(t, b.query(0, "-t", "b", selector), 1, "another tenant")
	})
}

func (b *bed) seriesDelete(i int, args ...string) (d admin.DeletedSeries) {
	b.t.Helper()
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, append([]string{"series", "delete", "-t", "a", "-o", "json"}, args...)...)), &d))
	return d
}

// writeSecrets writes 30 series with the word "secret" and 30 with the word "public" in a label's name
// and values. Each has an exemplar.
func (b *bed) writeSecrets(tenant string) {
	var req prompb.WriteRequest
	for i := range 60 {
		word, at := []string{"secret", "public"}[i%2], time.Now().UnixMilli()-1000
		req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
			Labels:    prompb.FromLabels(labels.FromStrings("__name__", "m", word, word, "path", fmt.Sprint(word, i)), nil),
			Samples:   []prompb.Sample{{Timestamp: at, Value: 1}},
			Exemplars: []prompb.Exemplar{{Timestamp: at, Labels: []prompb.Label{{Name: "trace_id", Value: "1"}}}},
		})
	}
	raw, err := req.Marshal()
	require.NoError(b.t, err)
	status, text := b.verdict(0, tenant, snappy.Encode(nil, raw))
	require.Equal(b.t, http.StatusNoContent, status, text)
}

// requireSecrets checks the first complete result of every kind of read on each running node.
func (b *bed) requireSecrets(visible bool) {
	b.t.Helper()
	for i, n := range b.nodes {
		if n.node == nil {
			continue
		}
		results := b.httpReads(i)
		maps.Copy(results, b.storeReads(i))
		for read, text := range results {
			assert.Contains(b.t, text, "public", "%s on %s", read, n.cfg.Name)
			if read == "cardinality" && visible && !strings.Contains(text, "secret") && n.node.Cluster.State().Tenant("a").GetDeletions() != nil {
				continue // it describes active series, and an undo does not make evicted series active
			}
			assert.Equal(b.t, visible, strings.Contains(text, "secret"), "%s on %s: %.300s", read, n.cfg.Name, text)
		}
	}
}

func (b *bed) httpReads(i int) map[string]string {
	now, results := time.Now().Unix(), map[string]string{}
	for _, read := range []string{
		"a query?query=m", "a query?query=m[1d]", fmt.Sprintf("a query_range?query=m&step=10&start=%d&end=%d", now-60, now),
		"a series?match[]=m", "a labels", "a labels?match[]=m", "a label/path/values", "a query_exemplars?query=m",
		" query?query=m", " label/path/values", // all tenants
	} {
		tenant, target, _ := strings.Cut(read, " ")
		u, err := url.Parse(target)
		require.NoError(b.t, err)
		testkit.Eventually(b.t, read, func() error {
			data, err := b.prometheus(i, tenant, u.Path, u.Query())
			results[read] = string(data)
			return err
		})
	}
	port, header := b.nodes[i].cfg.Write, map[string]string{"THANOS-TENANT": "a"}
	results["cardinality"] = string(b.request(http.MethodGet, port, "/api/v1/status/tsdb", header).Body)
	for _, format := range []prompb.ReadRequest_ResponseType{prompb.ReadRequest_SAMPLES, prompb.ReadRequest_STREAMED_XOR_CHUNKS} {
		raw, err := (&prompb.ReadRequest{
			Queries:               []*prompb.Query{{EndTimestampMs: now * 1000, Matchers: []*prompb.LabelMatcher{{Name: "__name__", Value: "m"}}}},
			AcceptedResponseTypes: []prompb.ReadRequest_ResponseType{format},
		}).Marshal()
		require.NoError(b.t, err)
		a, err := fleet.Ask(b.t.Context(), b.client, http.MethodPost, "http://"+port+"/api/v1/read", header, snappy.Encode(nil, raw))
		require.NoError(b.t, err)
		require.Equal(b.t, http.StatusOK, a.Status, "%s", a.Body)
		if format == prompb.ReadRequest_SAMPLES {
			a.Body, err = snappy.Decode(nil, a.Body)
			require.NoError(b.t, err)
		}
		results["remote read of "+format.String()] = string(a.Body)
	}
	return results
}

func (b *bed) storeReads(i int) map[string]string {
	conn, err := dialGRPC(b.nodes[i].cfg.GRPC, insecure.NewCredentials())
	require.NoError(b.t, err)
	defer conn.Close()
	ctx, store := b.t.Context(), storepb.NewStoreClient(conn)
	names, err := store.LabelNames(ctx, &storepb.LabelNamesRequest{End: 1 << 60, Matchers: []*storepb.LabelMatcher{{Name: "tenant_id", Value: "a"}}})
	require.NoError(b.t, err)
	values, err := store.LabelValues(ctx, &storepb.LabelValuesRequest{End: 1 << 60, Label: "path"})
	require.NoError(b.t, err)
	results := map[string]string{"StoreAPI series": fmt.Sprint(b.storeDoor(i, "m")), "StoreAPI names": names.String(), "StoreAPI values": values.String()}
	stream, err := storepb.NewExemplarsClient(conn).Exemplars(ctx, &storepb.ExemplarsRequest{Query: "m", End: 1 << 60})
	for err == nil {
		var resp *storepb.ExemplarsResponse
		resp, err = stream.Recv()
		results["StoreAPI exemplars"] += resp.String()
	}
	require.ErrorIs(b.t, err, io.EOF)
	return results
}

func TestADeletionSelectsWrittenLabelsAndAnInclusiveRange(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		at := time.Now().UnixMilli() - 1000
		for i := range int64(5) {
			b.write(0, "a", sample{labels.FromStrings("__name__", "m", "tenant_id", "own"), at + i, float64(int(1) << i)})
		}
		for selector, want := range map[string]int64{`{tenant_id="own"}`: 1, `{tenant_id="a"}`: 0, `{exported_tenant_id="own"}`: 0} {
			require.Equal(t, want, b.seriesDelete(0, selector, "--dry-run").Matched.Series, selector)
		}
		var lose atomic.Int64
		var out strings.Builder
		lose.Store(2)
		require.Zero(t, cli.Run(t.Context(), []string{
			"muster", "--data-dir", losingProxy(t, b, &lose), "series", "delete", "-t", "a", `{tenant_id="own"}`, "--start", fmt.Sprint(at + 1), "--end", fmt.Sprint(at + 3),
		}, &out, &out), &out)
		require.Len(t, b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords(), 1, "after two lost responses")

		for _, path := range []string{"/api/v1/admin/tsdb/delete_series", "/api/v1/tenants/a/admin/tsdb/delete_series"} {
			a := b.request(http.MethodPost, b.nodes[0].cfg.Write, path+"?match[]=m", map[string]string{"THANOS-TENANT": "a"})
			require.Equal(t, http.StatusForbidden, a.Status)
			require.Contains(t, string(a.Body), "--http.address")
		}
		require.Equal(t, map[string]float64{"{}": 1 + 16}, b.query(0, "-t", "a", "sum(sum_over_time(m[1h]))"))
	})
}

func TestSeriesCommands(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.write(0, "a", append(batch("m", 3, time.Now().UnixMilli()), batch("n", 5, time.Now().UnixMilli())...)...)
		var text strings.Builder
		for _, line := range []string{
			"deletions", `delete -t a {job="test"} --dry-run`, "delete -t a m --dry-run --now -o json",
			"delete -t a m n", "deletions", "deletions -t a -o json", "forget -t a ID", "forget -t a ID --force", "undelete -t a ID --dry-run", "undelete -t a ID",
			"delete -t a m --start now-1h --end now --now", "undelete -t a ID", "forget -t a ID --force", "deletions -o json",
		} {
			last := b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRevision()
			text.WriteString(b.transcript(0, wordsOf("series "+strings.Replace(line, "ID", fmt.Sprint(last), 1))))
		}
		golden(t, "series", regexp.MustCompile(`(deletion|-t a|tenant a|"id":) \d+`).ReplaceAllString(text.String(), "$1 ID"))
	})
}
