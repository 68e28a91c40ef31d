package state

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// shared returns a command that creates a token with which several nodes may join.
func shared(id string, expires int64, uses uint32) *clusterpb.CreateToken {
	c := nodeToken(id, expires)
	c.Token.Uses = uses
	return c
}

func TestASharedTokenAdmitsThatManyNodes(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	h.do(shared("s", h.now+30*Day, 2))
	for _, c := range []struct {
		name, key, denied string
		used              []string
	}{
		{"n2", "k2", "", []string{"n2"}},
		{"n2", "k2", "", []string{"n2"}}, // a repeated join by the same node does not count as another use of the token
		{"n3", "k3", "", []string{"n2", "n3"}},
		{"n4", "k4", "token s was for 2 nodes, and that many have used it", []string{"n2", "n3"}},
		{"n2", "another", "that many have used it", []string{"n2", "n3"}},
		{"n3", "k3", "", []string{"n2", "n3"}},
	} {
		was := h.state.Token("s").GetVersion()
		res := h.apply(&clusterpb.BindToken{Id: "s", Name: c.name, KeyHash: hashOf(c.key)})
		if (c.denied == "") != (res.Refusal == nil) || !strings.Contains(res.Refusal.GetMessage(), c.denied) {
			t.Errorf("%s with %s: %v, want %q", c.name, c.key, res.Refusal, c.denied)
		}
		if got := TokenUsers(h.state.Token("s")); !slices.Equal(got, c.used) {
			t.Errorf("after %s with %s: used by %v, want %v", c.name, c.key, got, c.used)
		}
		if res.Refusal == nil && res.Version != h.state.Token("s").GetVersion() || res.Refusal != nil && was != h.state.Token("s").GetVersion() {
			t.Errorf("%s: version %d, the token has %d", c.name, res.Version, h.state.Token("s").GetVersion())
		}
	}
	h.now += 30 * Day
	h.refused(clusterpb.Refusal_DENIED, "token", &clusterpb.BindToken{Id: "s", Name: "n2", KeyHash: hashOf("k2")})
}

func TestSharedTokensAreForNodesAndBounded(t *testing.T) {
	h := newCluster(t, 1, 1)
	person := shared("p", h.now+hour, 2)
	person.Token.Role = clusterpb.TokenRole_ROLE_ADMIN
	h.refused(clusterpb.Refusal_INVALID, "uses", person)
	h.refused(clusterpb.Refusal_INVALID, "uses", shared("many", h.now+hour, maxTokenUses+1))
	used := shared("used", h.now+hour, 2)
	used.Token.Used = []*clusterpb.TokenUse{{Name: "n2", KeyHash: hashOf("k")}}
	h.refused(clusterpb.Refusal_INVALID, "used", used)
}

func restrictedToken(access clusterpb.TokenAccess) *clusterpb.CreateTenantToken {
	return &clusterpb.CreateTenantToken{Tenant: "a", Token: &clusterpb.TenantToken{Id: "t", Hash: hashOf("t"), Access: access}}
}

func TestATokenKeepsItsAccessThroughUndeleteAndRestore(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 5})
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.refused(clusterpb.Refusal_INVALID, "access", restrictedToken(7))
	h.do(restrictedToken(clusterpb.TokenAccess_ACCESS_READ))
	h.do(&clusterpb.DeleteTenant{Id: "a"})
	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	file, err := ReadState(bytes.NewReader(encoded(t, h.state)))
	require.NoError(t, err)
	h.do(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "t"})
	h.do(Compare(h.state, file, RestoreOptions{NowMs: h.now}).Command(ArchiveHeader{}))
	require.Equal(t, clusterpb.TokenAccess_ACCESS_READ, h.state.Tenant("a").GetTokens()[0].GetAccess())
}
