package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestLastVoterServesWithoutQuorum stops all voters but one and restarts the remaining voter. That
// node must store samples, serve partial queries, and explain why it refuses changes.
func TestLastVoterServesWithoutQuorum(t *testing.T) {
	testkit.Story(t)
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, nodes, 3, fewSlots)
				b.cli(0, "ring", "create", "own", "--tenants", "a", "--nodes", "n1", "--replication-factor", "1")
				b.settle()
				now := time.Now().UnixMilli()
				b.write(0, "a", batch("m", 100, now)...)
				// Stop only the other voters. In the five-node cluster, the non-voters keep
				// running.
				voters := map[string]bool{}
				var st clusterstatus.Status
				require.NoError(t, json.Unmarshal([]byte(b.cli(0, "cluster", "status", "-o", "json")), &st))
				for _, n := range st.Nodes {
					voters[n.Name] = n.Role == "leader" || n.Role == "voter"
				}
				var gone []string
				for i := nodes - 1; i > 0; i-- {
					if name := fmt.Sprintf("n%d", i+1); voters[name] {
						gone = append(gone, name)
						b.stop(i)
					}
				}
				refused := func() error {
					_, msg, code := b.try(0, "tenant", "create", "new", "-o", "json")
					var f failure
					if err := json.Unmarshal([]byte(msg), &f); err != nil || code != exitNoLeader {
						return fmt.Errorf("exit %d: %s", code, msg)
					}
					if len(f.Voters) != len(gone)+1 || len(f.Missing) != len(gone) || len(f.Unreachable) != len(gone) || f.Since == "" || f.Next == "" {
						return fmt.Errorf("it does not name all: %s", msg)
					}
					for _, u := range f.Unreachable {
						if u.Error == "" || u.Since == "" || u.Address == "" {
							return fmt.Errorf("it does not say why: %s", msg)
						}
					}
					return nil
				}
				check := func() {
					t.Helper()
					// While the leader steps down, the outcome of a change can be unknown.
					testkit.Eventually(b.t, "the leader is missed", func() error {
						if _, msg, code := b.try(0, "tenant", "list"); code != exitNoLeader {
							return fmt.Errorf("exit %d: %s", code, msg)
						}
						return nil
					})
					testkit.Eventually(b.t, "a change is refused with the reason", refused)
					out, _, code := b.try(0, "cluster", "status", "-o", "json")
					require.Equal(t, exitUnhealthy, code)
					var st clusterstatus.Status
					require.NoError(t, json.Unmarshal([]byte(out), &st))
					require.Empty(t, st.Leader)
					require.Len(t, st.Nodes, nodes)
					for _, n := range st.Nodes {
						require.Equal(t, voters[n.Name], n.Role == "voter", "%s is a %s", n.Name, n.Role)
					}
				}
				check()
				if nodes == 3 {
					b.golden(t, "no_leader", 0, "tenant", "create", "new")
				}
				b.write(0, "a", batch("m", 100, now+1000)...)
				b.stop(0)
				b.start(0)
				testkit.Eventually(b.t, "the tenants are open", func() error { return b.nodes[0].node.Ready.Err() })
				b.write(0, "a", batch("m", 100, now+2000)...)
				check()
				out, _, code := b.try(0, "query", "-t", "a", "--partial", "-o", "json", fmt.Sprintf(`sum(count_over_time(m[1h] @ %d))`, now/1000+5))
				require.Zero(t, code)
				require.Contains(t, out, `"300"`)
				// Starting a second voter restores the quorum.
				for i := range b.nodes {
					if b.nodes[i].node == nil && fmt.Sprintf("n%d", i+1) == gone[0] {
						b.start(i)
					}
				}
				testkit.Eventually(b.t, "changes are made again", func() error {
					if _, msg, code := b.try(0, "tenant", "create", "after"); code != 0 {
						return fmt.Errorf("exit %d: %s", code, msg)
					}
					return nil
				})
			})
		})
	}
}
