package trust

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// guardAt returns the Guard of a cluster that has a cluster version, and trusts networks.
func guardAt(t *testing.T, version uint32, networks ...string) *Guard {
	settings := state.DefaultSettings()
	if version >= uint32(state.SafeDefaults) {
		state.SetSafeDefaults(settings, networks)
	}
	st, result := state.EmptyState().Apply(1, &clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
		Name: "test", Id: fmt.Sprintf("%032d", 0), ClusterVersion: version, Settings: settings,
		Member: &clusterpb.Member{Name: "n1", Address: "n1:19391", KeyHash: make([]byte, 32)}, StoreId: make([]byte, 16),
	}}})
	require.Nil(t, result.Refusal)
	return New(Config{State: func() *state.State { return st }})
}

func TestOnlyTheListedAddressesAreTrusted(t *testing.T) {
	g := guardAt(t, state.NewestVersion, append(state.PrivateNetworks(), "203.0.113.7/32")...)
	for remote, want := range map[string]bool{
		"127.0.0.1:1": true, "[::1]:1": true, "[::ffff:10.1.2.3]:1": true, "100.127.255.255:1": true, "[fd00::1]:1": true, "[fe80::1%eth0]:1": true,
		"172.31.0.1:1": true, "203.0.113.7:1": true,
		"100.128.0.0:1": false, "172.32.0.1:1": false, "203.0.113.8:1": false, "[2001:db8::1]:1": false, "[::ffff:203.0.113.8]:1": false, "@": false, "": false,
	} {
		require.Equal(t, want, g.Admit(Client{Address: AddressOf(remote)}) == nil, remote)
	}
}

func TestANodeWithoutAControlStateTrustsOnlyLoopbackAndItsFlag(t *testing.T) {
	g := New(Config{State: state.EmptyState, Initial: []string{"10.1.0.0/16"}})
	for remote, want := range map[string]bool{"127.0.0.1:1": true, "10.1.0.1:1": true, "10.2.0.1:1": false} {
		require.Equal(t, want, g.Allows(Client{Address: AddressOf(remote)}), remote)
	}
}

func TestAScanNeitherFillsMemoryNorHidesASender(t *testing.T) {
	g := guardAt(t, state.NewestVersion)
	scanner := netip.MustParseAddr("2001:db8::")
	for range 3 * maxRefused {
		scanner = scanner.Next()
		require.NotNil(t, g.Admit(Client{Address: scanner}))
	}
	require.NotNil(t, g.Admit(Client{Address: netip.MustParseAddr("2001:db8:1::1"), Writes: true}))
	require.Len(t, g.refused.clients, maxRefused)
	var report clusterpb.Report
	g.FillReport(&report)
	require.Len(t, report.GetUntrustedClients(), maxReported)
	require.Equal(t, "2001:db8:1::1", report.GetUntrustedClients()[0].GetAddress())
}

func TestTheRaiseTrustsTheTokensOfTheLastHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guardAt(t, 10)
		g.NoteToken(Client{Address: AddressOf("203.0.113.1:1")})
		time.Sleep(5 * time.Minute)
		g.NoteToken(Client{Address: AddressOf("203.0.113.2:1")})
		g.NoteToken(Client{Address: AddressOf("203.0.113.3:1"), TLS: true})
		g.NoteToken(Client{Address: AddressOf("10.0.0.1:1")})
		time.Sleep(time.Hour)
		require.Equal(t, []string{"203.0.113.2/32"}, g.ownUpgradeNetworks())
	})
}
