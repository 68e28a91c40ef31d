package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// This test receives the node's sd_notify messages in place of systemd. It listens on a Unix socket
// in the abstract namespace, as systemd may.
func TestServiceManagerHearsHowTheNodeIs(t *testing.T) {
	member, err := net.Listen("tcp", "127.0.0.1:0") // a cluster member that never responds
	require.NoError(t, err)
	defer member.Close()
	token := t.TempDir() + "/token"
	secret := t.TempDir() + "/secret"
	require.NoError(t, os.WriteFile(secret, []byte("5Vf0qLr8TzWn3yJcXb2Ka7"), 0o600))
	for name, c := range map[string]struct {
		change func(*server.Config)
		status string
	}{
		"without a cluster": {func(*server.Config) {}, "run `muster cluster init` here"},
		"while a join waits": {func(cfg *server.Config) {
			cfg.Join, cfg.JoinTokenFile = []string{member.Addr().String()}, token
			require.NoError(t, os.WriteFile(token, []byte("MUSTER1."+strings.Repeat("1", 64)+".id."+strings.Repeat("s", 32)), 0o600))
		}, "run `muster cluster init` here"},
		"while other nodes are missing": {func(cfg *server.Config) { cfg.SecretFile, cfg.Expect = secret, 2 }, "1 of 2 nodes are present: n1"},
	} {
		t.Run(name, func(t *testing.T) {
			address := fmt.Sprintf("@muster-test-%d-%d", os.Getpid(), time.Now().UnixNano())
			manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
			require.NoError(t, err)
			defer manager.Close()
			t.Setenv("NOTIFY_SOCKET", address)
			t.Setenv("WATCHDOG_USEC", "300000")

			hears := func(want string) {
				t.Helper()
				require.NoError(t, manager.SetReadDeadline(time.Now().Add(testkit.Patience)))
				for text := make([]byte, 4096); ; {
					n, err := manager.Read(text)
					require.NoError(t, err, "waiting for %q", want)
					if strings.HasPrefix(string(text[:n]), want) {
						return
					}
				}
			}
			b := emptyBed(t, 1, c.change)
			b.start(0)
			hears("READY=1")
			hears("STATUS=belongs to no cluster: " + c.status)
			hears("WATCHDOG=1")
			b.nodes[0].end()
			hears("STOPPING=1")
		})
	}
}
