package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTenantAuthNotes(t *testing.T) {
	var many []string
	for i := range 25 {
		many = append(many, fmt.Sprintf("t%02d", i))
	}
	for _, c := range []struct {
		auth        string
		tokens, all []string
		says        []string
	}{
		{"header", nil, nil, []string{"tenants with tokens: none\n", "or to front if it has no header\n"}},
		{"certificate", []string{"a", "b"}, nil, []string{"tenants with tokens: a, b\n", "needs a client certificate"}},
		{"token", []string{"b"}, []string{"a", "b", "c"}, []string{"tenants with tokens: b\n", "tenants without a token: a, c\n", "is refused"}},
		{"header", many, nil, []string{"t00, ", "t19 and 5 more\n"}},
	} {
		text := strings.Join(tenantAuthNotes(c.auth, "front", c.tokens, c.all), "\n") + "\n"
		for _, says := range c.says {
			require.Contains(t, text, says, c.auth)
		}
	}
	require.Empty(t, tenantAuthNotes("magic", "front", nil, nil))
}

func TestALabelSplitsOnlyRequestsThatAreBelieved(t *testing.T) {
	require.Empty(t, splitLabelNote("header", "team"))
	require.Empty(t, splitLabelNote("token", ""))
	require.Contains(t, splitLabelNote("token", "team"), "a series is refused if its label team names a tenant other than the sender")
	require.Contains(t, splitLabelNote("certificate", "team"), "with tenant_auth=certificate")
}
