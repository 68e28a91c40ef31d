//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestQueryFrontendAsTheManualSetsItUp(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	testkit.Program(t, "curl")
	p, now := newPageFollower(t), time.Now().Truncate(time.Hour)
	series := labels.FromStrings("__name__", "up", "job", "node")
	p.send(sample{series, now.Add(-48 * time.Hour).UnixMilli(), 1}, sample{series, now.UnixMilli(), 2})
	p.follow("docs/grafana.md", "Add a data source")
	p.follow("docs/thanos-query.md", "Query Frontend")
	frontend := "http://" + p.ports["10910"]
	testkit.Eventually(t, "the frontend is ready", func() error { return p.responds("", frontend+"/-/ready", nil, "OK") })

	token := "Bearer " + strings.TrimSpace(readText(t, filepath.Join(p.dir, "grafana.token")))
	ask := func(path string, header map[string]string, status int, pattern string) {
		t.Helper()
		times := url.Values{"start": {fmt.Sprint(now.Add(-72 * time.Hour).Unix())}, "end": {fmt.Sprint(now.Unix())}, "time": {fmt.Sprint(now.Unix())}}
		a, err := fleet.Ask(t.Context(), p.client, http.MethodGet, frontend+"/api/v1/"+path+"&"+times.Encode(), header, nil)
		require.NoError(t, err)
		require.Equal(t, status, a.Status, "%s: %s", path, a.Body)
		require.Regexp(t, pattern, string(a.Body), path)
	}
	both := map[string]string{"Authorization": token, "THANOS-TENANT": "team-a"}
	requests := map[string]string{
		"query?query=up": `"2"\]`, "query_range?query=up&step=3600": `"1"\],\[\d+,"2"\]`,
		"series?match[]=up": `"job":"node"`, "labels?": `"job"`, "label/job/values?": `\["node"\]`,
	}
	for path, want := range requests {
		ask(path, both, http.StatusOK, want)
		ask(path, map[string]string{"Authorization": token}, http.StatusForbidden, "must name its tenant in the header THANOS-TENANT")
		ask(path, map[string]string{"THANOS-TENANT": "team-a"}, http.StatusUnauthorized, "no tenant token")
	}
	ask("status/buildinfo?", both, http.StatusOK, "version")
	ask("status/buildinfo?", map[string]string{"Authorization": token}, http.StatusForbidden, "must name its tenant in the header THANOS-TENANT")

	p.stop(1)
	p.stop(2)
	for path := range requests {
		ask(path, both, http.StatusServiceUnavailable, "incomplete")
	}
}
