package cli

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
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
		for _, path := range []string{"/-/healthy", "/-/ready", "//-/ready"} {
			for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
				require.Equal(t, http.StatusOK, b.request(method, port, path, nil).Status, "%s %s", method, path)
			}
			require.Equal(t, http.StatusMethodNotAllowed, b.request(http.MethodPost, port, path, nil).Status, "a sender must not get a 2xx")
		}
		b.cli(0, "cluster", "drain", "n3")
		require.Equal(t, http.StatusOK, b.request(http.MethodGet, port, "/-/healthy", nil).Status)
		require.Contains(t, string(b.request(http.MethodGet, b.nodes[2].cfg.HTTP, "/-/ready", nil).Body), "is draining")
		a := b.request(http.MethodGet, port, "/-/ready", nil)
		require.Equal(t, http.StatusServiceUnavailable, a.Status)
		require.NotContains(t, string(a.Body), "n3", "tenants learn nothing about the cluster")
	})
}
