package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

// storedFiles returns the checksums of the files in the bucket and in the nodes' directories of samples.
func (b *bed) storedFiles() map[string][sha256.Size]byte {
	sums := map[string][sha256.Size]byte{}
	for _, pattern := range []string{"n*/tenants", "n*/manifests", "n*/adopted", rollout.BucketDir} {
		dirs, _ := filepath.Glob(filepath.Join(b.dir, pattern))
		for _, dir := range dirs {
			require.NoError(b.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				content, err := os.ReadFile(path)
				sums[path] = sha256.Sum256(content)
				return err
			}))
		}
	}
	require.NotEmpty(b.t, sums)
	return sums
}

// checkTheHold starts all nodes of a recorded cluster but the last, and stops them again.
func (b *bed) checkTheHold() {
	const advice = "start this release on all members, or return this node to its former release"
	before, last := b.storedFiles(), len(b.nodes)-1
	for i := range last {
		b.start(i)
	}
	missing := fmt.Sprintf("not responding: n%d;", last+1)
	for i := range last {
		testkit.Eventually(b.t, "the status names the missing member", func() error {
			out, msg, _ := b.try(i, "cluster", "status")
			if _, led := b.nodes[i].node.Cluster.Leader(); !led || !strings.Contains(out, missing) {
				return fmt.Errorf("%s%s", out, msg)
			}
			return nil
		})
		require.ErrorContains(b.t, b.nodes[i].node.Ready.Err(), advice)
		status, text := b.post(i, "team-a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
		require.Equal(b.t, http.StatusServiceUnavailable, status, text)
		require.Contains(b.t, text, advice)
		for _, line := range []string{"query -t team-a kept", "query -t team-a --partial kept", "tenant create new", "bucket imports", "tenant delete team-a --now"} {
			_, msg, code := b.try(i, strings.Fields(line)...)
			require.NotZero(b.t, code, line)
			require.Contains(b.t, msg, advice, line)
		}
		out, _, _ := b.try(i, "cluster", "status")
		require.NotContains(b.t, out, "WAL")
	}
	for i := range last {
		b.stop(i)
	}
	require.Equal(b.t, before, b.storedFiles())
}

// checkTheWayPastADeadMember ends the hold of a recorded cluster without n3, which has the only copy of the tenant solo.
func (b *bed) checkTheWayPastADeadMember(inventory *rollout.Inventory) {
	b.start(0)
	b.start(1)
	b.succeed("ring set single --nodes n2,n3")
	b.succeed("cluster remove n3 --force")
	b.awaitNewestVersion()
	queries := inventory.Queries()
	b.requireRecordedAnswers(queries[:2], 0, 1)
	_, msg, code := b.try(0, queries[2].Args...)
	require.NotZero(b.t, code, "the tenant solo has lost its samples")
	require.Contains(b.t, msg, "incomplete")
}

// checkARecovery recovers a recorded cluster from n1 alone, after which the other nodes join again with their samples.
func (b *bed) checkARecovery(inventory *rollout.Inventory) {
	b.start(0)
	b.succeed("cluster recover --as-sole-voter --confirm local")
	testkit.Until(b.t, "the hold has ended", func() bool { return !b.nodes[0].node.Cluster.State().IsHeld() })
	rejoinAll(b, 0, 1, 2)
	b.requireRecordedAnswers(inventory.Queries(), 0, 1, 2)
}

// succeed repeats a command on n1 until it succeeds.
func (b *bed) succeed(line string) {
	b.t.Helper()
	testkit.Eventually(b.t, line, func() error {
		if _, msg, code := b.try(0, strings.Fields(line)...); code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
}
