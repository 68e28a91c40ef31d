package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// report sends a GET request to the admin API of node i, decodes the response into out unless out
// is nil, and returns the status code.
func (b *bed) report(i int, path string, out any) int {
	b.t.Helper()
	client := socketClient(b.nodes[i].node)
	defer client.CloseIdleConnections()
	resp, err := client.Get("http://muster/api/v1" + path)
	require.NoError(b.t, err)
	defer resp.Body.Close()
	if out != nil && resp.StatusCode == http.StatusOK {
		require.NoError(b.t, json.NewDecoder(resp.Body).Decode(out))
	}
	return resp.StatusCode
}

// pointList is one time series in a response of the admin API's history endpoint.
type pointList []*float64

func (l pointList) sum() (sum float64) {
	for _, v := range l {
		if v != nil {
			sum += *v
		}
	}
	return sum
}

func (l pointList) most() (most float64) {
	for _, v := range l {
		if v != nil {
			most = max(most, *v)
		}
	}
	return most
}

// historyAgreesWithMetrics compares the statistics from the admin API's history endpoint with the
// metrics of all nodes. It expects that tenant "a" has written 20 series, with three replicas each.
func (b *bed) historyAgreesWithMetrics(t *testing.T) {
	var a struct {
		StepSeconds float64              `json:"step_seconds"`
		Cluster     map[string]pointList `json:"cluster"`
		Nodes       map[string]map[string]pointList
		Missing     []string
	}
	read := func() { require.Equal(t, http.StatusOK, b.report(1, "/history?by=node", &a)) }
	testkit.Eventually(b.t, "the history counts each series once", func() error {
		read()
		if math.Round(a.Cluster["series"].most()) != 20 {
			b.write(0, "a", batch("m", 20, time.Now().UnixMilli())...) // write again, because frequent head compactions remove the series
			return fmt.Errorf("%v series", a.Cluster["series"].most())
		}
		return nil
	})
	testkit.Eventually(b.t, "the history has every sample", func() error {
		read()
		for list, metric := range map[string]string{
			"samples_per_second": "muster_ingest_samples_acknowledged_total", "refused_per_second": "muster_ingest_samples_refused_total",
		} {
			want := 0.0
			for i := range b.nodes {
				for name, v := range b.scrape(t, i) {
					if strings.HasPrefix(name, metric) {
						want += v
					}
				}
			}
			if got := a.Cluster[list].sum() * a.StepSeconds; want < 1 || math.Round(got) != want {
				return fmt.Errorf("%s: %v samples, and %v by the metrics", list, got, want)
			}
		}
		return nil
	})
	require.Positive(t, a.Cluster["write_seconds_p99"].most())
	require.Empty(t, a.Missing)
	require.Len(t, a.Nodes, len(b.nodes))
	for node, lists := range a.Nodes {
		for _, name := range []string{"cpu_cores", "memory_bytes", "disk_used_bytes", "disk_free_bytes"} {
			require.Positive(t, lists[name].most(), "%s: %s", node, name)
		}
	}
	for _, query := range []string{"since_ms=yesterday", "since_ms=-1", "by=tenant", "until=1"} {
		require.Equal(t, http.StatusBadRequest, b.report(0, "/history?"+query, nil), query)
	}
}

// blocksReachTheBucket polls the block report until every node has uploaded blocks and reports
// their size, then polls the tenant's usage until it includes those blocks.
func (b *bed) blocksReachTheBucket(t *testing.T) {
	testkit.Eventually(b.t, "every node has uploaded blocks", func() error {
		var a blocks.Answer
		require.Equal(t, http.StatusOK, b.report(1, "/blocks", &a))
		if len(a.Nodes) != len(b.nodes) || len(a.Missing) > 0 {
			return fmt.Errorf("%d nodes, missing %v", len(a.Nodes), a.Missing)
		}
		for _, n := range a.Nodes {
			require.Empty(t, n.Error)
			require.True(t, n.Bucket)
			if n.UploadedBlocks == 0 || n.LastUpload == "" || n.UploadedBytes <= 0 || n.UploadedBytes > n.LocalBytes || n.UploadedBlocks > n.LocalBlocks {
				return fmt.Errorf("%+v", n)
			}
		}
		return nil
	})
	testkit.Eventually(b.t, "the tenant's blocks in the bucket count", func() error {
		var a usage.OneTenant
		require.Equal(t, http.StatusOK, b.report(1, "/tenants/a/usage", &a))
		if a.BucketBytes == nil || *a.BucketBytes <= 0 {
			return fmt.Errorf("%+v", a.Tenant)
		}
		return nil
	})
}
