package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestEveryNodeRestarts(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 200, now)...)
		revision := b.nodes[0].node.Cluster.State().Revision()
		for i := range b.nodes {
			b.stop(i)
		}
		for i := range b.nodes {
			b.start(i)
			require.GreaterOrEqual(t, b.nodes[i].node.Cluster.State().Revision(), revision, "n%d knows at once what it knew", i+1)
		}
		b.settle()
		b.write(1, "a", batch("m", 200, now+1000)...)
		for i := range b.nodes {
			require.Equal(t, map[string]float64{"{}": 400}, b.query(i, "-t", "a", fmt.Sprintf(`sum(count_over_time(m[1h] @ %d))`, now/1000+5)))
		}
	})
}

// TestADeletedTenantsDirectoryGoesAfterARestart covers a node that stopped after it applied a
// tenant's deletion but before it removed the tenant's directory.
func TestADeletedTenantsDirectoryGoesAfterARestart(t *testing.T) {
	t.Parallel()
	onCluster(t, aDeletedTenantsDirectoryGoes)
}

func aDeletedTenantsDirectoryGoes(t *testing.T, b *bed) {
	b.write(0, "a", batch("m", 200, time.Now().UnixMilli())...)
	dead := tsdb.Key{Tenant: "a", Incarnation: b.nodes[0].node.Cluster.State().Tenant("a").GetIncarnation()}
	path := b.nodes[0].node.TSDB.Path(dead)
	b.cli(0, "tenant", "delete", "a", "--now")
	b.stop(0)
	require.NoError(t, os.MkdirAll(path, 0o700))
	foreign := filepath.Join(filepath.Dir(path), "nobody.7")
	require.NoError(t, os.MkdirAll(foreign, 0o700))
	b.start(0)
	testkit.Eventually(b.t, "the directory is gone", func() error {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is still there: %w", path, err)
		}
		return nil
	})
	require.DirExists(t, foreign, "nothing is known of it")
}

func TestOneStoppedNodeIsNotMissed(t *testing.T) {
	t.Parallel()
	onClusters(t, []int{3, 5}, func(t *testing.T, b *bed) {
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 200, now)...)
		last := len(b.nodes) - 1
		for _, gone := range []int{0, last} { // one of these two nodes is the leader
			b.stop(gone)
			for i := range b.nodes {
				if i != gone {
					b.write(i, "a", batch("m", 200, now+int64(1000*(gone+1)+i))...)
				}
			}
			want := b.queryCount(t, (gone+1)%len(b.nodes), now)
			b.start(gone)
			b.settle()
			require.Equal(t, want, b.queryCount(t, gone, now))
		}
	})
}

func (b *bed) queryCount(t *testing.T, i int, now int64) float64 {
	t.Helper()
	var got map[string]float64
	testkit.Eventually(b.t, "a complete answer", func() (err error) {
		got, err = b.ask(i, "-t", "a", fmt.Sprintf(`sum(count_over_time(m[1h] @ %d))`, now/1000+20))
		return err
	})
	return got["{}"]
}

func TestWithoutALeaderSamplesAreStillTakenAndRead(t *testing.T) {
	t.Parallel() // the test mostly waits for timeouts
	onCluster(t, withoutALeaderSamplesAreStillTakenAndRead)
}

// withoutALeaderSamplesAreStillTakenAndRead checks that a single-node ring keeps working when all
// other nodes are down.
func withoutALeaderSamplesAreStillTakenAndRead(t *testing.T, b *bed) {
	last := len(b.nodes) - 1
	b.cli(0, "ring", "create", "own", "--tenants", "a", "--nodes", fmt.Sprintf("n%d", last+1), "--replication-factor", "1")
	b.settle()
	now := time.Now().UnixMilli()
	b.write(last, "a", batch("m", 100, now)...)
	for i := range b.nodes {
		b.stop(i)
	}
	b.start(last) // no other voter is running, so no leader can be elected
	testkit.Eventually(b.t, "the tenants are open", func() error { return b.nodes[last].node.Ready.Err() })
	b.write(last, "a", batch("m", 100, now+1000)...)
	out, _, code := b.try(last, "query", "-t", "a", "--partial", "-o", "json", fmt.Sprintf(`sum(count_over_time(m[1h] @ %d))`, now/1000+5))
	require.Zero(t, code)
	require.Contains(t, out, `"200"`)
	// Without a leader, a write cannot create a new tenant, and changes are refused with the
	// reason.
	status, _ := b.post(last, "unknown", snappy.Encode(nil, body(batch("m", 1, now)...)))
	require.Equal(t, 503, status)
	// The voters have stopped only a moment ago, so the first "no leader" error may not list all of
	// them as missing.
	testkit.Eventually(t, "the refusal names each other voter", func() error {
		_, msg, code := b.try(last, "tenant", "create", "new")
		require.Equal(t, exitNoLeader, code, msg)
		require.Contains(t, msg, "; missing n")
		for _, h := range b.nodes[last].node.Cluster.Health() {
			name := h.GetReport().GetNode()
			if h.GetRole() != state.RoleNonVoter && name != b.nodes[last].cfg.Name && !strings.Contains(msg, "\n  "+name+" (") {
				return fmt.Errorf("it lacks %s: %s", name, msg)
			}
		}
		return nil
	})
}
