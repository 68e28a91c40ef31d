package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// request sends a request without a body to an address of a node.
func (b *bed) request(method, address, path string, header map[string]string) fleet.Answer {
	b.t.Helper()
	a, err := fleet.Ask(b.t.Context(), b.client, method, "http://"+address+path, header, nil)
	require.NoError(b.t, err)
	return a
}

func TestTenantsPortServesHealthChecks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.cli(0, "settings", "set", "tenant_auth=token")
		port := b.nodes[2].cfg.Write
		for _, path := range []string{"/-/healthy", "/-/ready", "//-/ready", "/ready"} {
			for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
				require.Equal(t, http.StatusOK, b.request(method, port, path, nil).Status, "%s %s", method, path)
			}
			require.Equal(t, http.StatusMethodNotAllowed, b.request(http.MethodPost, port, path, nil).Status, "a sender must not get a 2xx")
		}
		b.cli(0, "cluster", "drain", "n3")
		require.Equal(t, http.StatusOK, b.request(http.MethodGet, port, "/-/healthy", nil).Status)
		require.Contains(t, string(b.request(http.MethodGet, b.nodes[2].cfg.HTTP, "/-/ready", nil).Body), "is draining")
		require.Equal(t, http.StatusServiceUnavailable, b.request(http.MethodGet, port, "/ready", nil).Status)
		a := b.request(http.MethodGet, port, "/-/ready", nil)
		require.Equal(t, http.StatusServiceUnavailable, a.Status)
		require.NotContains(t, string(a.Body), "n3", "tenants learn nothing about the cluster")
	})
}

func TestBrowsersMayQueryFromAllowedOrigins(t *testing.T) {
	const allowOrigin, page = "Access-Control-Allow-Origin", "https://a.example.com"
	origins := map[string]string{"n1": "", "n2": `https://(a|b)\.example\.com`, "n3": ".*"}
	flags := map[string]server.Config{}
	for node, expression := range origins {
		cfg, err := configFromFlags(t, "--web.cors.origin", expression)
		require.NoError(t, err)
		flags[node] = cfg
	}
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.CORSOrigins, c.TenantHeader = flags[c.Name].CORSOrigins, "X-Team" })
		b.cli(0, "settings", "set", "tenant_auth=token")
		b.cli(0, "tenant", "create", "a")
		token := "Bearer " + strings.TrimSpace(b.cli(0, "tenant", "token", "create", "a"))
		off, some, all := b.nodes[0].cfg.Write, b.nodes[1].cfg.Write, b.nodes[2].cfg.Write
		from := func(origin string) map[string]string {
			return map[string]string{"Origin": origin, "Authorization": token}
		}
		preflight := map[string]string{"Origin": page, "Access-Control-Request-Method": "GET"}
		for _, path := range []string{"/api/v1/query?query=1", "/api/v1/labels", "/api/v1/label/job/values", "/api/v1/status/tsdb"} {
			a := b.request(http.MethodOptions, some, path, preflight)
			require.Equal(t, http.StatusNoContent, a.Status, path)
			require.Equal(t, page, a.Header.Get(allowOrigin))
			require.Subset(t, strings.Split(a.Header.Get("Access-Control-Allow-Headers"), ", "), []string{"Authorization", "Thanos-Tenant", "X-Team"})
			require.Empty(t, a.Header.Get("Access-Control-Allow-Credentials"))
			for port, want := range map[string]string{off: "", some: page, all: "*"} {
				a = b.request(http.MethodGet, port, path, from(page))
				require.Equal(t, http.StatusOK, a.Status, "%s: %s", path, a.Body)
				require.Equal(t, want, a.Header.Get(allowOrigin), path)
			}
			require.Empty(t, b.request(http.MethodOptions, off, path, preflight).Header.Get(allowOrigin))
			a = b.request(http.MethodGet, some, path, map[string]string{"Origin": page})
			require.Equal(t, http.StatusUnauthorized, a.Status)
			require.Equal(t, page, a.Header.Get(allowOrigin), "the script can read the error")
			require.Contains(t, a.Header.Values("Vary"), "Origin")
			for _, other := range []string{page + ".example.org", "http://a.example.com", "x" + page, "null"} {
				require.Empty(t, b.request(http.MethodGet, some, path, from(other)).Header.Get(allowOrigin), other)
			}
		}
		for _, method := range []string{http.MethodOptions, http.MethodPost} {
			require.Empty(t, b.request(method, all, "/api/v1/receive", from(page)).Header.Get(allowOrigin), "scripts may not write")
		}
	})
}

func TestInvalidOriginsAreRefused(t *testing.T) {
	for expression, want := range map[string]string{"*": "'.*' for every origin", "a)|(b": "want a regular expression", "https://example.com/": "remove the last slash"} {
		_, err := configFromFlags(t, "--web.cors.origin", expression)
		require.ErrorContains(t, err, "--web.cors.origin: ")
		require.ErrorContains(t, err, want)
	}
}
