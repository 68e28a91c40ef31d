package e2e

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship"
)

const otherBackupsText = "the bucket has another cluster's backups"

func initSingleBed(t *testing.T, nodes int) (b *bed, bucket string) {
	bucket = t.TempDir()
	b = emptyBed(t, nodes, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	})
	b.setInitSingle(true)
	return b, bucket
}

func (b *bed) setInitSingle(on bool) {
	b.nodes[0].cfg.Init = on
	b.nodes[0].cfg.InitSingle = on
}

// statusAfter waits, and returns the status of node i whether or not the cluster is healthy.
func (b *bed) statusAfter(wait time.Duration, i int) string {
	b.t.Helper()
	time.Sleep(wait)
	out, notes, _ := b.try(i, "cluster", "status")
	require.NotEmpty(b.t, out, notes)
	return out + notes
}

func TestASecondClusterIsReportedOnBothSides(t *testing.T) {
	for name, nodes := range map[string]int{"without a leader": 2, "with a leader": 3} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b, _ := initSingleBed(t, nodes)
				token := func(i int) string {
					return regexp.MustCompile(`MUSTER1\.\S+`).FindString(b.cli(i, "token", "create", "--role", "node"))
				}
				b.start(0)
				b.settle()
				for i := 1; i < nodes; i++ {
					b.start(i)
					b.join(i, token(0), 0)
				}
				b.settle()
				require.NotContains(t, b.statusAfter(2*time.Minute, 0), "another cluster")
				first := b.nodes[0].node.Cluster.State().Cluster().GetId()
				b.stop(0)
				require.NotContains(t, b.statusAfter(30*time.Second, 1), "another cluster")

				n1 := &b.nodes[0].cfg
				require.NoError(t, os.RemoveAll(n1.DataDir))
				b.start(0)
				require.Contains(t, b.statusAfter(30*time.Second, 0), otherBackupsText+" ("+ship.SnapshotPrefix+first+"/")
				second := b.nodes[0].node.Cluster.State().Cluster().GetId()
				for i := 1; i < nodes; i++ {
					status := b.statusAfter(0, i)
					require.Equal(t, 1, strings.Count(status, "another cluster ("+second+") answers at "+n1.Peer+", the address of n1"), status)
				}

				b.stop(0)
				require.NoError(t, os.RemoveAll(n1.DataDir))
				b.setInitSingle(false)
				b.start(0)
				require.NotContains(t, b.statusAfter(30*time.Second, 1), "another cluster")
				if nodes == 3 {
					b.cli(0, "cluster", "join", "--replace", "--token", token(1), b.nodes[1].cfg.Peer)
					require.NotContains(t, b.statusAfter(30*time.Second, 0), "another cluster")
					require.Equal(t, first, b.nodes[0].node.Cluster.State().Cluster().GetId())
				}
			})
		})
	}
}

func TestTheWarningOfOtherBackupsLastsADay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := initSingleBed(t, 1)
		put := func(cluster string, age time.Duration) string {
			name := ship.SnapshotPrefix + cluster + "/" + time.Now().Add(-age).UTC().Format("20060102T150405Z") + ".snapshot"
			file := filepath.Join(bucket, name)
			require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
			require.NoError(t, os.WriteFile(file, nil, 0o600))
			return name
		}
		put("older", 25*time.Hour)
		want := otherBackupsText + " (" + put("older", time.Hour) + ")"
		require.NoError(t, os.Rename(bucket, bucket+".away"))
		require.NoError(t, os.WriteFile(bucket, nil, 0o600)) // a file at the bucket's path makes the bucket unavailable
		b.start(0)
		require.NotContains(t, b.statusAfter(30*time.Second, 0), otherBackupsText)
		require.NoError(t, os.Remove(bucket))
		require.NoError(t, os.Rename(bucket+".away", bucket))
		require.Contains(t, b.statusAfter(90*time.Second, 0), want)
		b.stop(0)

		put("younger", 0)
		time.Sleep(24*time.Hour - 5*time.Minute)
		var log lockedLog
		b.nodes[0].cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		b.setInitSingle(false)
		b.start(0)
		require.Contains(t, b.statusAfter(30*time.Second, 0), want)
		require.Regexp(t, otherBackupsText+".*join --replace.*--from-snapshot", log.String())
		require.NotContains(t, b.statusAfter(5*time.Minute, 0), otherBackupsText)
	})
}
