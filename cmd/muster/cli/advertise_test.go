package cli

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// Container bridges have private addresses that other machines cannot reach.
func TestAddressesOfBridgesComeLast(t *testing.T) {
	private, public := net.ParseIP("172.17.0.1"), net.ParseIP("203.0.113.7")
	require.Less(t, rankOf("eth0", private), rankOf("eth0", public))
	require.Less(t, rankOf("eth0", public), rankOf("docker0", private))
	require.Less(t, rankOf("ens3", public), rankOf("br-5f1c", private))
}
