package manual

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func request(method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	next := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	Serve(next).ServeHTTP(w, httptest.NewRequest(method, path, nil))
	return w
}

func theBook(t *testing.T) *book {
	b, err := loadBook()
	require.NoError(t, err)
	return b
}

func TestAllPagesAreReachedWithoutABrokenLink(t *testing.T) {
	attribute := regexp.MustCompile(`(?:href|src)="([^":]*)"`)
	seen := map[string]bool{}
	var visit func(at *url.URL)
	visit = func(at *url.URL) {
		if seen[at.Path] {
			return
		}
		seen[at.Path] = true
		w := request(http.MethodGet, at.Path)
		require.Equal(t, http.StatusOK, w.Code, at)
		for _, m := range attribute.FindAllStringSubmatch(w.Body.String(), -1) {
			require.NotRegexp(t, "^/", m[1], "a proxy's prefix would be lost")
			next, err := at.Parse(m[1])
			require.NoError(t, err)
			visit(next)
		}
	}
	visit(&url.URL{Path: "/docs/"})
	for name := range theBook(t).pages {
		require.True(t, name == indexPage || seen["/docs/"+name], "no page links to %s", name)
	}
}

func TestOnlyTheManualIsServed(t *testing.T) {
	for path, status := range map[string]int{
		"/docs": 302, "/docs/recover": 200, "/docs/monitoring/": 200, "/docs/search": 200, "/docsx": 418, "/api/v1/tenants": 418,
		"/docs/../api/v1/tenants": 404, "/docs/web/page.html": 404, "/docs/examples/": 404,
	} {
		require.Equal(t, status, request(http.MethodGet, path).Code, path)
	}
	require.Equal(t, http.StatusTeapot, request(http.MethodPost, "/docs/").Code, "a misdirected write must not get 200")
}

func TestRequestsStayTextAndAreBounded(t *testing.T) {
	for _, path := range []string{"search?q=%22%3E%3Cb%3Enode", "%22%3E%3Cb%3Enode", "search?q=" + strings.Repeat("node+", 100_000), strings.Repeat("a/", 100_000)} {
		text := request(http.MethodGet, "/docs/"+path).Body.String()
		require.NotContains(t, text, "<b>")
		require.Contains(t, text, "</html>")
		require.Less(t, len(text), 30_000)
	}
}

func TestSearchFindsTheGuideOfATask(t *testing.T) {
	for query, title := range map[string]string{
		"rotate token":      "Rotate a token",
		"deduplication":     "A pair of Prometheus servers",
		"high availability": "A pair of Prometheus servers",
	} {
		if got := theBook(t).search(query)[0].Page.Title; got != title {
			t.Errorf("%q finds the page %q, want %q", query, got, title)
		}
	}
}

func TestSearchRanksTheRemedyFirst(t *testing.T) {
	for anchor, queries := range map[string][]string{
		"no-data":               {"no data", "No Data in Grafana", "empty dashboard"},
		"doubled-sums":          {"doubled sums", "sum is double", "duplicate series"},
		"401-unauthorized":      {"401", "unauthorized"},
		"429-too-many-requests": {"429", "server returned HTTP status 429 Too Many Requests"},
		"a-missing-alert":       {"missing alerts", "alert does not arrive"},
		"a-full-disk":           {"full disk", "disk is full", "no space left on device"},
		"a-dead-node":           {"dead node", "node crashed", "node down"},
		"behind-a-proxy":        {"SSO"},
		"musternoleader":        {"MusterNoLeader"},
	} {
		for _, query := range queries {
			if got := theBook(t).search(query)[0].Anchor; got != anchor {
				t.Errorf("%q finds %s, want %s", query, got, anchor)
			}
		}
	}
}

func TestInternalsAreServedOutsideTheNavigationAndRankLast(t *testing.T) {
	_, navigation, found := strings.Cut(request(http.MethodGet, "/docs/install.md").Body.String(), "<nav")
	require.True(t, found)
	require.Contains(t, navigation, "recover.md")
	for _, name := range []string{"safeguards.md", "query-internals.md", "blocks.md", "formats.md", "decisions/README.md", "decisions/shards.md"} {
		require.NotContains(t, navigation, name)
		require.Equal(t, http.StatusOK, request(http.MethodGet, "/docs/"+name).Code, name)
		require.Equal(t, internals, theBook(t).pages[name].Part, name)
	}
	for _, query := range []string{"formats", "the life of a block", "safeguards", "result cache", "shards"} {
		var parts []string
		for _, r := range theBook(t).search(query) {
			parts = append(parts, r.Page.Part)
		}
		first := slices.Index(parts, internals)
		require.Positive(t, first, "%q finds both kinds of pages: %v", query, parts)
		require.Equal(t, []string{internals}, slices.Compact(parts[first:]), query)
	}
}
