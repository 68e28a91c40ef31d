package e2e

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestATokenNamesItsTenantWhereHeadersAreBelieved switches a cluster from token to header
// authentication while its senders keep using tokens. Their samples must still go to the token's
// tenant.
func TestATokenNamesItsTenantWhereHeadersAreBelieved(t *testing.T) {
	t.Parallel()
	onClusters(t, []int{3}, func(t *testing.T, b *bed) {
		b.cli(0, "settings", "set", "tenant_auth=token")
		_, msg, _ := b.try(0, "settings", "set", "--dry-run", "split_tenant_label=team")
		require.Contains(t, msg, "unless the token has that tenant in --also")
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "tenant", "create", "b")
		token := strings.TrimSpace(b.cli(0, "tenant", "token", "create", "a"))
		for _, args := range [][]string{{"--dry-run", "tenant_auth=header"}, {"-o", "json", "tenant_auth=header"}} {
			out, msg, code := b.try(0, append([]string{"settings", "set"}, args...)...)
			require.Zero(t, code, msg)
			require.Contains(t, msg, "tenants with tokens: a\n")
			require.Contains(t, msg, "or to default-tenant if it has no header")
			require.NotContains(t, out, "tokens")
		}
		b.cli(0, "settings", "set", "split_tenant_label=team")

		at := time.Now().UnixMilli()
		one := func(pairs ...string) []byte {
			return snappy.Encode(nil, body(sample{labels.FromStrings(append(pairs, "__name__", "m")...), at, 1}))
		}
		for _, c := range []struct {
			name, tenant, token string
			raw                 []byte
			status              int
			says                string
		}{
			{"its token", "", token, one("by", "token"), 204, ""},
			{"its token and its name", "a", token, one("by", "both"), 204, ""},
			{"another's name", "b", token, one("by", "wrong"), 403, "the credential belongs to tenant"},
			{"another's series", "", token, one("team", "b"), 403, "cannot write for other tenants"},
			{"a token that nobody has", "a", "MUSTERT1.abcdefgh.abcdefghijklmnopqrstuvwxyz012345", one("by", "wrong"), 401, "not known"},
			{"another's series by a header", "a", "", one("team", "b"), 204, ""},
		} {
			for i := range b.nodes {
				testkit.Eventually(b.t, c.name, func() error {
					var header []string
					if c.token != "" {
						header = []string{"Authorization", "Bearer " + c.token}
					}
					status, text := b.post(i, c.tenant, c.raw, append(header, "Retry-Attempt", "1")...)
					if status == 503 {
						return errors.New(text)
					}
					require.Equal(t, c.status, status, "%s at n%d: %s", c.name, i+1, text)
					require.Contains(t, text, c.says)
					return nil
				})
			}
		}
		require.Equal(t, map[string]float64{`m{by="both"}`: 1, `m{by="token"}`: 1}, b.query(1, "-t", "a", "m"))
		require.Equal(t, map[string]float64{"m{}": 1}, b.query(1, "-t", "b", "m"))
		b.noTenant(1, "default-tenant")
	})
}
