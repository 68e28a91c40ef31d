package state

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func clusterAtVersion(t *testing.T, version uint32) *history {
	t.Helper()
	h := newHistory(t)
	create := initCommand("n1", 1)
	create.ClusterVersion = version
	h.do(create)
	h.spread(DefaultRing)
	h.do(&clusterpb.PutTenant{Id: "ops"})
	return h
}

func createTokenFor(ids ...string) *clusterpb.CreateTenantToken {
	token := &clusterpb.TenantToken{Id: "star", Hash: hashOf("star")}
	for _, id := range ids {
		token.Also = append(token.Also, &clusterpb.CoveredTenant{Id: id})
	}
	return &clusterpb.CreateTenantToken{Tenant: "ops", Token: token}
}

func putRulesAlso(ids ...string) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: "ops", Spec: &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{Also: ids}}}
}

func TestAllTenantsNeedClusterVersion11(t *testing.T) {
	newer := clusterAtVersion(t, 11)
	newer.do(createTokenFor(AllTenants))
	h := clusterAtVersion(t, 10)
	require.Equal(t, "also", CheckFeatures(h.state, command(createTokenFor(AllTenants))).GetField())
	require.Equal(t, RulesAlsoField, CheckFeatures(h.state, command(putRulesAlso("a"))).GetField())
	restore := &clusterpb.RestoreState{Tenants: []*clusterpb.RestoredTenant{{Id: "ops", Tokens: newer.state.Tenant("ops").GetTokens()}}}
	require.Equal(t, "also", CheckFeatures(h.state, command(restore)).GetField())

	refusal := h.refused(clusterpb.Refusal_INVALID, "also", createTokenFor(AllTenants))
	require.Equal(t, checkTenantID("also", AllTenants).GetMessage(), refusal.GetMessage(), "an older log may have this command")
}

func TestARestoreKeepsAllTenantsUnlessItKeepsAccess(t *testing.T) {
	for keep, want := range map[bool][]string{true: nil, false: {AllTenants}} {
		h := clusterAtVersion(t, 11)
		h.do(&clusterpb.PutTenant{Id: "team"})
		h.do(createTokenFor(AllTenants))
		file := h.state
		h.do(&clusterpb.RevokeTenantToken{Tenant: "ops", Id: "star"})
		h.do(&clusterpb.DeleteTenant{Id: "ops"})
		options := RestoreOptions{KeepTokens: keep, NowMs: h.now}
		d := Compare(h.state, file, options)
		h.do(d.Command(ArchiveHeader{}))
		restored := TenantToken(h.state.Tenant("ops"), "star")
		require.Equal(t, want, AlsoCovered(h.state, restored))
		require.Equal(t, !keep, AlsoCovers(restored, h.state.Tenant("team")))
		require.Equal(t, keep, strings.Contains(strings.Join(d.Warnings, "\n"), "no longer covers *"), d.Warnings)
		require.Empty(t, Compare(h.state, file, options).Objects)
		checkSound(t, h.state)
	}
}

func TestListsOfOtherTenantsAreValidated(t *testing.T) {
	h := clusterAtVersion(t, 11)
	h.refused(clusterpb.Refusal_INVALID, "also", createTokenFor("ops", AllTenants))
	for _, list := range []string{"* a", "b a", "a a", "team-*", strings.Repeat("a ", maxCoveredTenants+1)} {
		h.refused(clusterpb.Refusal_INVALID, RulesAlsoField, putRulesAlso(strings.Fields(list)...))
	}
	settings := DefaultSettings()
	settings.TenantDefaults = putRulesAlso(AllTenants).GetSpec()
	h.refused(clusterpb.Refusal_INVALID, "tenant_defaults.rules.also", &clusterpb.PutSettings{Settings: settings})

	h.do(putRulesAlso("missing", "ops"))
	require.Equal(t, []string{"missing"}, RulesAlso(h.state.Tenant("ops")))
}
