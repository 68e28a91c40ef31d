package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestNodesEnterAClusterByThemselves forms a cluster with server flags alone, using the cluster
// secret and a join token file that appears after the node has started.
func TestNodesEnterAClusterByThemselves(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 3)
		secret := filepath.Join(b.dir, "secret")
		out, _, code := b.try(0, "secret", "new")
		require.Zero(t, code)
		require.NoError(t, os.WriteFile(secret, []byte(out), 0o600))
		first, second, third := &b.nodes[0].cfg, &b.nodes[1].cfg, &b.nodes[2].cfg

		first.SecretFile, first.Expect = secret, 2
		b.start(0)
		testkit.Eventually(b.t, "the status says what the first node waits for", func() error {
			if _, msg, _ := b.try(0, "cluster", "status"); !strings.Contains(msg, "belongs to no cluster yet: 1 of 2 nodes are present: n1") {
				return fmt.Errorf("it says %q", msg)
			}
			return nil
		})
		at := b.nodes[0].node.Door.Addr().String()
		second.SecretFile, second.Expect, second.Join = secret, 2, []string{at}
		b.start(1)
		b.settle()

		// If a cluster already exists, a node with --init joins it as soon as it has a token.
		token := filepath.Join(b.dir, "token")
		third.Init, third.Join, third.JoinTokenFile = true, []string{b.net + ".99:1", at}, token
		b.start(2)
		var made struct{ Token string }
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "token", "create", "--role", "node", "-o", "json")), &made))
		require.NoError(t, os.WriteFile(token, []byte(`"`+made.Token[:40]+"\r\n"+made.Token[40:]+"\"\n"), 0o600)) // quoted and wrapped, as after copy and paste
		testkit.Eventually(b.t, "three nodes are one cluster", func() error {
			out, msg, _ := b.try(2, "cluster", "status", "-o", "json")
			var st clusterstatus.Status
			if err := json.Unmarshal([]byte(out), &st); err != nil {
				return fmt.Errorf("%w: %s", err, msg)
			}
			if len(st.Nodes) != 3 {
				return fmt.Errorf("%d nodes", len(st.Nodes))
			}
			return nil
		})
		b.settle()
		b.cli(0, "settings", "set", "tenant_auth=header")
		now := time.Now().UnixMilli()
		b.write(2, "a", batch("m", 10, now)...)
		require.InDelta(t, 10, b.queryCount(t, 1, now), 0)
	})
}

// TestTheSameCommandWithInitCreatesOneCluster starts nodes with identical --init command lines,
// restarts all of them before a join token exists, and starts the last node later.
func TestTheSameCommandWithInitCreatesOneCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 3)
		token := filepath.Join(b.dir, "token")
		var all []string
		for i := range b.nodes {
			all = append(all, fmt.Sprintf("%s.%d:19391", b.net, i+1))
		}
		for i, n := range b.nodes {
			n.cfg.Peer, n.cfg.Init, n.cfg.Join, n.cfg.JoinTokenFile = all[i], true, all, token
		}
		says := func(i int, want string) {
			t.Helper()
			testkit.Eventually(b.t, fmt.Sprintf("n%d says %q", i+1, want), func() error {
				if out, msg, _ := b.try(i, "cluster", "status"); !strings.Contains(out+msg, want) {
					return fmt.Errorf("it says %q", out+msg)
				}
				return nil
			})
		}
		b.start(1)
		b.start(0)
		says(0, "no response from "+all[2])
		b.start(2)
		says(0, "CLUSTER ")
		for i := range b.nodes {
			b.stop(i)
		}
		for _, i := range []int{2, 1, 0} {
			b.start(i)
		}
		says(1, "--join-token-file")
		says(2, "--join-token-file")
		var made struct{ Token string }
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "token", "create", "--role", "node", "--uses", "2", "-o", "json")), &made))
		require.NoError(t, os.WriteFile(token, []byte(made.Token+"\n"), 0o600))
		testkit.Eventually(b.t, "all are one cluster", func() error {
			if n := len(b.nodes[2].node.Cluster.State().Members()); n != 3 {
				return fmt.Errorf("n3 sees %d members", n)
			}
			return nil
		})
		b.settle()
	})
}
