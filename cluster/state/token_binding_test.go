package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func boundToken(access clusterpb.TokenAccess, match string, pairs ...string) *clusterpb.CreateTenantToken {
	token := &clusterpb.TenantToken{Id: "t", Hash: hashOf("t"), Access: access, Match: match}
	for ; len(pairs) > 0; pairs = pairs[2:] {
		token.Labels = append(token.Labels, &clusterpb.ExternalLabel{Name: pairs[0], Value: pairs[1]})
	}
	return &clusterpb.CreateTenantToken{Tenant: "a", Token: token}
}

func TestInvalidBindingsAreRefused(t *testing.T) {
	const read, write, rules = clusterpb.TokenAccess_ACCESS_READ, clusterpb.TokenAccess_ACCESS_WRITE, clusterpb.TokenAccess_ACCESS_RULES
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a"})
	for _, pairs := range [][]string{{"", "x"}, {"host", ""}, {"__name__", "x"}, {"b", "x", "a", "x"}, {"a", "x", "a", "y"}} {
		h.refused(clusterpb.Refusal_INVALID, "labels", boundToken(write, "", pairs...))
	}
	h.refused(clusterpb.Refusal_INVALID, "labels", boundToken(rules, "", "host", "x"))
	for _, access := range []clusterpb.TokenAccess{write, rules, clusterpb.TokenAccess_ACCESS_READ_WRITE} {
		h.refused(clusterpb.Refusal_INVALID, "match", boundToken(access, "up"))
	}
	h.refused(clusterpb.Refusal_INVALID, "match", boundToken(read, strings.Repeat("m", maxBindingBytes+1)))
}

func TestARestoreKeepsABindingAndNeedsVersion11(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a"})
	old := h.state
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	create := boundToken(clusterpb.TokenAccess_ACCESS_READ, `{env="prod"}`, "host", "web-7")
	require.NotNil(t, CheckFeatures(old, command(create)))
	h.do(create)
	file := h.state
	require.NotNil(t, CheckFeatures(old, command(Compare(old, file, RestoreOptions{NowMs: h.now}).Command(ArchiveHeader{}))))

	h.do(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "t"})
	h.do(Compare(h.state, file, RestoreOptions{NowMs: h.now}).Command(ArchiveHeader{}))
	restored := TenantToken(h.state.Tenant("a"), "t")
	require.Equal(t, `{env="prod"}`, restored.GetMatch())
	require.Equal(t, map[string]string{"host": "web-7"}, TokenLabels(restored))
}

func TestATenantHasAThousandTokensFromVersion11(t *testing.T) {
	testkit.Long(t)
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a"})
	fillUpTo := func(limit int) {
		for i := len(h.state.Tenant("a").GetTokens()); i < limit; i++ {
			h.createToken("a", fmt.Sprint("t", i), 0)
		}
		h.refused(clusterpb.Refusal_LIMIT, "tenant", boundToken(clusterpb.TokenAccess_ACCESS_READ, ""))
	}
	fillUpTo(100)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	fillUpTo(1000)
}
