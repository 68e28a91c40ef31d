package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func (h *history) createToken(tenant, id string, expiresMs int64) {
	h.do(&clusterpb.CreateTenantToken{Tenant: tenant, Token: &clusterpb.TenantToken{Id: id, Hash: hashOf(id), ExpiresMs: expiresMs}})
}

func TestARestoreMergesTokens(t *testing.T) {
	for _, c := range []struct {
		options       RestoreOptions
		valid, warned string
	}{
		{RestoreOptions{}, "t1 t2 t3 alice", "t1 t2 alice"},
		{RestoreOptions{Prune: true}, "t1 t2 alice", "t1 t2 t3 alice"},
		{RestoreOptions{KeepTokens: true}, "t2 t3", "t2"}, // the tenant of t2 was deleted
		{RestoreOptions{KeepTokens: true, Prune: true}, "t2 t3", "t2"},
	} {
		file, h := archivedAndChanged(t)
		c.options.NowMs = h.now + 2*hour
		d := Compare(h.state, file, c.options)
		h.do(d.Command(ArchiveHeader{}))
		var valid, warned []string
		for id := range strings.FieldsSeq("t1 t2 t3 alice bob") {
			if h.state.TenantByToken(hashOf(id)) != nil || h.state.TokenByHash(hashOf(id)) != nil {
				valid = append(valid, id)
			}
			if strings.Contains(strings.Join(d.Warnings, "\n"), "token "+id+" ") {
				warned = append(warned, id)
			}
		}
		require.Equal(t, c.valid, strings.Join(valid, " "), "%+v", c.options)
		require.Equal(t, c.warned, strings.Join(warned, " "), "%+v", c.options)
		require.Empty(t, Compare(h.state, file, c.options).Objects, "%+v", c.options)
	}
}

func TestARestoreKeepsTheRotationOfAPrunedTenant(t *testing.T) {
	h := newPruningCluster(t)
	h.createToken("a", "old", 0)
	file := h.state
	h.createToken("a", "new", 0)
	h.do(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "old"})
	h.do(&clusterpb.DeleteTenant{Id: "a", Pruned: true})
	h.do(Compare(h.state, file, RestoreOptions{KeepTokens: true, NowMs: h.now}).Command(ArchiveHeader{}))
	require.NotNil(t, h.state.TenantByToken(hashOf("new")))
	require.Nil(t, h.state.TenantByToken(hashOf("old")))
}

func TestARestoreOmitsExpiredTokensAndTokensWithoutRoom(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.createToken("a", "expired", h.now+hour)
	h.createToken("a", "first", 0)
	h.createToken("a", "second", 0)
	file := h.state
	for id := range strings.FieldsSeq("expired first second") {
		h.do(&clusterpb.RevokeTenantToken{Tenant: "a", Id: id})
	}
	for i := range h.state.maxTenantTokens() - 1 {
		h.createToken("a", fmt.Sprint("newer", i), 0)
	}
	d := Compare(h.state, file, RestoreOptions{NowMs: h.now + 2*hour})
	h.do(d.Command(ArchiveHeader{}))
	require.Len(t, d.Warnings, 2)
	require.Contains(t, d.Warnings[0], "token first of tenant a becomes valid again")
	require.Contains(t, d.Warnings[1], "token second of tenant a is not restored")
	require.Len(t, h.state.Tenant("a").GetTokens(), h.state.maxTenantTokens())
}

func TestARestoreWarnsIfAKeptTokenDoesNotCoverARecreatedTenant(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "home"})
	h.do(&clusterpb.PutTenant{Id: "team"})
	create := func(id string) {
		also := []*clusterpb.CoveredTenant{{Id: "team"}}
		h.do(&clusterpb.CreateTenantToken{Tenant: "home", Token: &clusterpb.TenantToken{Id: id, Hash: hashOf(id), Also: also}})
	}
	create("old")
	file := h.state
	create("rotated")
	h.do(&clusterpb.RevokeTenantToken{Tenant: "home", Id: "old"})
	h.do(&clusterpb.DeleteTenant{Id: "team"})
	d := Compare(h.state, file, RestoreOptions{KeepTokens: true, NowMs: h.now})
	h.do(d.Command(ArchiveHeader{}))
	require.NotNil(t, h.state.Tenant("team"))
	require.Empty(t, AlsoCovered(h.state, TenantToken(h.state.Tenant("home"), "rotated")))
	require.Contains(t, strings.Join(append(d.Warnings, d.Notes...), "\n"), "token rotated", "its sender drops the samples of the restored tenant")
}

func TestATokenOfADeletedTenantDoesNotReopenExistingTenants(t *testing.T) {
	for keep, want := range map[bool][]string{true: {"gone"}, false: {"gone", "team"}} {
		h := newCluster(t, 1, 1)
		for id := range strings.FieldsSeq("home gone team") {
			h.do(&clusterpb.PutTenant{Id: id})
		}
		also := []*clusterpb.CoveredTenant{{Id: "gone"}, {Id: "team"}}
		h.do(&clusterpb.CreateTenantToken{Tenant: "home", Token: &clusterpb.TenantToken{Id: "leaked", Hash: hashOf("leaked"), Also: also}})
		file := h.state
		h.do(&clusterpb.RevokeTenantToken{Tenant: "home", Id: "leaked"})
		h.do(&clusterpb.DeleteTenant{Id: "home"})
		h.do(&clusterpb.DeleteTenant{Id: "gone"})
		options := RestoreOptions{KeepTokens: keep, NowMs: h.now}
		d := Compare(h.state, file, options)
		h.do(d.Command(ArchiveHeader{}))
		require.Equal(t, want, AlsoCovered(h.state, TenantToken(h.state.Tenant("home"), "leaked")))
		require.Equal(t, keep, strings.Contains(strings.Join(d.Warnings, "\n"), "no longer covers team"), d.Warnings)
		require.Equal(t, []string{"gone", "team"}, AlsoCovered(file, TenantToken(file.Tenant("home"), "leaked")))
		require.Empty(t, Compare(h.state, file, options).Objects)
	}
}
